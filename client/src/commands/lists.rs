//! Commands of the group "Lists": [`ListCommands`].

use super::commands;

commands! {
    /// Lists. [`BlockingCommands`](super::BlockingCommands) has the blocking variants.
    pub trait ListCommands {
        /// Returns the element at an index of a list. Negative indexes count from the tail.
        fn lindex<T = String>(key: key, index: arg) -> Option<T> = "LINDEX";

        /// Inserts an element before or after another one, and returns the new length.
        fn linsert(key: key, place: arg, pivot: arg, element: arg) -> i64 = "LINSERT";

        /// Returns the length of a list.
        fn llen(key: key) -> u64 = "LLEN";

        /// Moves an element from an end of one list to an end of another, and returns it.
        fn lmove<T = String>(source: key, destination: key, from: arg, to: arg) -> Option<T> = "LMOVE";

        /// Removes and returns elements from the first list that is not empty, together with its key.
        fn lmpop<T = String>(keys: keys, side: arg) -> Option<(String, Vec<T>)> = "LMPOP";

        /// Removes and returns elements from the head of a list: one, or the given count.
        fn lpop<T = Option<String>>(key: key) -> T = "LPOP";

        /// Returns the indexes of matching elements in a list.
        fn lpos<T = Option<u64>>(key: key, element: arg) -> T = "LPOS";

        /// Prepends elements to a list, creating it if needed.
        fn lpush(key: key, elements: arg) -> u64 = "LPUSH";

        /// Prepends elements to a list if it exists.
        fn lpushx(key: key, elements: arg) -> u64 = "LPUSHX";

        /// Returns a range of elements of a list. Negative indexes count from the tail.
        fn lrange<T = String>(key: key, start: arg, stop: arg) -> Vec<T> = "LRANGE";

        /// Removes elements equal to the given one: from the head, from the tail for a negative count, or all for 0.
        fn lrem(key: key, count: arg, element: arg) -> u64 = "LREM";

        /// Sets the element at an index of a list.
        fn lset(key: key, index: arg, element: arg) -> () = "LSET";

        /// Removes all elements of a list outside a range.
        fn ltrim(key: key, start: arg, stop: arg) -> () = "LTRIM";

        /// Removes and returns elements from the tail of a list: one, or the given count.
        fn rpop<T = Option<String>>(key: key) -> T = "RPOP";

        /// Appends elements to a list, creating it if needed.
        fn rpush(key: key, elements: arg) -> u64 = "RPUSH";

        /// Appends elements to a list if it exists.
        fn rpushx(key: key, elements: arg) -> u64 = "RPUSHX";
    }
}
