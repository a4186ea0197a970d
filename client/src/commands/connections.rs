//! Commands of the group "Connections": [`ConnectionCommands`].

use super::commands;

commands! {
    /// Connections of a server. Commands that act on the current connection affect all callers that share it.
    pub trait ConnectionCommands {
        /// Closes the connections that match all filters, or the one with an address.
        fn client_kill<T = u64>(filter: arg) -> T = "CLIENT KILL";

        /// Returns information about all connections, or some of them.
        fn client_list() -> String = "CLIENT LIST";

        /// Holds back the commands of all connections for a time, or only those that may write.
        fn client_pause(timeout: arg) -> () = "CLIENT PAUSE";

        /// Unblocks a client that runs a blocking command.
        fn client_unblock(client_id: arg) -> bool = "CLIENT UNBLOCK";

        /// Resumes commands after CLIENT PAUSE.
        fn client_unpause() -> () = "CLIENT UNPAUSE";

        /// Returns the given message.
        fn echo<T = String>(message: arg) -> T = "ECHO";

        /// Returns PONG, or the given message.
        fn ping<T = String>() -> T = "PING";
    }
}
