//! Reads a large value past the ring, or without one, into memory that is not initialised.

use std::io;
use std::os::fd::AsFd;

/// Appends at most `max` bytes to `buffer` with one system call, and returns their number. The safe
/// [`read_to_end`](io::Read::read_to_end) starts with 8 KB, and takes six calls for 256 KB.
///
/// # Panics
///
/// If the buffer has no capacity for `max` more bytes.
pub fn read_append(socket: impl AsFd, buffer: &mut Vec<u8>, max: usize) -> io::Result<usize> {
    let (filled, _) = rustix::io::read(socket, &mut buffer.spare_capacity_mut()[..max])?;
    let count = filled.len();

    // SAFETY: `filled` is the start of the spare capacity, and the read has initialised it.
    unsafe { buffer.set_len(buffer.len() + count) };
    Ok(count)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_read_appends_what_has_arrived_up_to_its_limit() {
        let (ours, mut theirs) = UnixStream::pair().expect("two sockets");
        theirs.write_all(b"abcdef").expect("sent");
        drop(theirs);

        let mut buffer = Vec::with_capacity(100);
        let counts = [(); 3].map(|()| read_append(&ours, &mut buffer, 4).expect("read"));
        assert_eq!((counts, &buffer[..]), ([4, 2, 0], &b"abcdef"[..]));
    }
}
