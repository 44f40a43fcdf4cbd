//! The client's methods for tests of a healthy server. They panic if the connection fails or a reply is late.

use std::io::{self, BufRead, Read, Write};
use std::net::ToSocketAddrs;
use std::time::Duration;

use super::{Client, Stats};

/// Right after a ring is founded, a write can miss its level.
const SET_ATTEMPTS_MAX: usize = 20;

impl Client {
    /// Connects with the default timeout.
    #[track_caller]
    pub fn open(address: impl ToSocketAddrs) -> Self {
        Self::connect(address).expect("the server listens")
    }

    /// Sets how long each read may take.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        self.socket().set_read_timeout(Some(timeout)).expect("a valid timeout");
        self
    }
}

impl<S: Read + Write> Client<S> {
    /// Logs in as the text protocol does.
    #[track_caller]
    pub fn log_in(mut self, user: &str, password: &str) -> Self {
        let login = format!("{user} {password}");
        self.check(format!("set login 0 0 {}\r\n{login}\r\n", login.len()), "STORED\r\n");
        self
    }

    /// Sends requests.
    #[track_caller]
    pub fn send(&mut self, requests: impl AsRef<[u8]>) -> &mut Self {
        self.try_send(requests).expect("the server takes the requests");
        self
    }

    /// Reads a line with its terminator.
    #[track_caller]
    pub fn raw_line(&mut self) -> String {
        String::from_utf8(self.terminated_line().expect("a line").to_vec()).expect("text")
    }

    /// Reads a line without its terminator.
    #[track_caller]
    pub fn line(&mut self) -> String {
        self.raw_line().trim_end().to_owned()
    }

    /// Reads until the replies end with `end`.
    #[track_caller]
    pub fn read_through(&mut self, end: impl AsRef<[u8]>) -> Vec<u8> {
        let last_byte = *end.as_ref().last().expect("the end is not empty");

        let mut replies = Vec::new();
        while !replies.ends_with(end.as_ref()) {
            let count = self.read_until(last_byte, &mut replies).expect("a reply");
            assert!(count > 0, "closed after {}", replies.escape_ascii());
        }
        replies
    }

    /// Sends requests whose replies fit the socket's buffers, and returns all replies.
    #[track_caller]
    pub fn request(&mut self, requests: &str) -> String {
        self.send(format!("{requests}mn\r\n"));
        std::iter::repeat_with(|| self.raw_line()).take_while(|line| line != "MN\r\n").collect()
    }

    /// Sends a request, and asserts that exactly these bytes come next.
    #[track_caller]
    pub fn check(&mut self, request: impl AsRef<[u8]>, expected: impl AsRef<[u8]>) {
        let mut reply = vec![0; expected.as_ref().len()];
        self.send(&request).read_exact(&mut reply).expect("a reply as long as expected");

        let shown = |bytes: &[u8]| bytes.escape_ascii().to_string();
        assert_eq!(shown(&reply), shown(expected.as_ref()), "to {}", shown(request.as_ref()));
    }

    /// Sends a request, and returns its reply through `END`.
    #[track_caller]
    pub fn until_end(&mut self, request: &str) -> String {
        String::from_utf8(self.send(request).read_through("END\r\n")).expect("text")
    }

    /// Sends requests, and returns all that comes until the server closes the connection.
    #[track_caller]
    pub fn until_closed(mut self, requests: impl AsRef<[u8]>) -> String {
        io::read_to_string(self.send(requests)).expect("text until the end")
    }

    /// Stores a value.
    #[track_caller]
    pub fn set(&mut self, key: &str, exptime: i64, value: &str) {
        let request = format!("set {key} 0 {exptime} {}\r\n{value}\r\n", value.len());
        assert!((0..SET_ATTEMPTS_MAX).any(|_| self.request(&request) == "STORED\r\n"), "{key} is stored");
    }

    /// Sends a command such as `stats slabs`, and returns its reply.
    #[track_caller]
    pub fn stats(&mut self, command: &str) -> Stats {
        self.try_stats(command).expect("statistics")
    }

    /// Returns a number from the reply to `stats`.
    #[track_caller]
    pub fn stat(&mut self, name: &str) -> u64 {
        self.stats("stats").number(name).expect("a statistic")
    }
}
