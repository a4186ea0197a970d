//! The comparisons of the client's `Bytes` with texts and slices.

use larder_client::resp::Bytes;

fn check_comparisons<T: PartialOrd<Bytes> + ?Sized>(text: &T) {
    assert!(text.eq(&Bytes::from("a")));
    assert!(text.lt(&Bytes::from("b")));
}

#[test]
fn texts_and_slices_compare_with_bytes() {
    check_comparisons::<str>("a");
    check_comparisons::<&str>(&"a");
    check_comparisons::<String>(&"a".to_owned());
    check_comparisons::<[u8]>(b"a");
    check_comparisons::<&[u8]>(&b"a".as_slice());
    check_comparisons::<Vec<u8>>(&Vec::from(Bytes::from("a")));
}
