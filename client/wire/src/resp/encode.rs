//! Encoding requests.

/// Appends a request to `out`, as an array of bulk strings. The first of `words` is the command's name.
///
/// Arguments may contain any bytes. This does not use `redis-protocol`, which would need a vector of frames first.
///
/// ```
/// let mut request = Vec::new();
/// larder_wire::resp::encode_request(&["GET", "name"], &mut request);
/// assert_eq!(request, b"*2\r\n$3\r\nGET\r\n$4\r\nname\r\n");
/// ```
pub fn encode_request(words: &[impl AsRef<[u8]>], out: &mut Vec<u8>) {
    header(b'*', words.len(), out);
    for word in words {
        let word = word.as_ref();
        header(b'$', word.len(), out);
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// Writes a type byte, a decimal number and a line end.
fn header(kind: u8, mut number: usize, out: &mut Vec<u8>) {
    const DIGITS_MAX: usize = 20;
    let mut line = [0; 1 + DIGITS_MAX + 2];
    let end = line.len();
    line[end - 2..].copy_from_slice(b"\r\n");
    let mut start = end - 2;
    loop {
        start -= 1;
        line[start] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            break;
        }
    }
    start -= 1;
    line[start] = kind;
    out.extend_from_slice(&line[start..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_contain_counts_and_lengths() {
        let mut wire = Vec::new();
        encode_request(&["SET", "key", "0123456789"], &mut wire);
        assert_eq!(wire, b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$10\r\n0123456789\r\n");
    }

    #[test]
    fn lengths_of_any_size_are_encoded() {
        for number in [0, 9, 10, 1_000_000, usize::MAX] {
            let mut line = Vec::new();
            header(b'$', number, &mut line);
            assert_eq!(line, format!("${number}\r\n").as_bytes());
        }
    }
}
