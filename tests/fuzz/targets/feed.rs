//! Fuzzes the feed's requests, its answers and the file of its notes. Whatever is accepted must stay the same when it is
//! written and read again.
#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use memring_engine::state::{Settings, Shared};
use memring_protocol::entry::UnixMillis;
use memring_protocol::feed::{FeedRequest, Notes, Page};
use memring_protocol::ring::NodeName;

/// With these before it, most inputs get past the first line.
const HEADS: [&str; 7] = [
    "",
    "feed ",
    "1\npage ",
    "1\npage ab n1 1 2 3 0 2 false false\n",
    "1\npage ab n1 1 2 3 0 2 false false\nmembers 1 1\nmember ",
    "1\nnotes ab 1\n",
    "memring snapshot notes 1\n",
];

static NODE: LazyLock<Arc<Shared>> =
    LazyLock::new(|| Shared::new(Settings::single_node(NodeName::new("n1").expect("a legal name"))));

fuzz_target!(|bytes: &[u8]| {
    for head in HEADS {
        check(&[head.as_bytes(), bytes].concat());
    }
});

fn check(bytes: &[u8]) {
    if let Some(request) = FeedRequest::parse(bytes) {
        assert_eq!(FeedRequest::parse(&request.to_line()), Some(request));
    }
    if let Ok(page) = Page::parse(bytes) {
        assert_eq!(Page::parse(page.to_text().as_bytes()), Ok(page));
    }
    if let Ok(notes) = Notes::parse(bytes) {
        assert_eq!(Notes::parse(notes.to_text().as_bytes()), Ok(notes));
    }

    // A note that was read as damaged would get the later time, and replace the original.
    if NODE.feed.import_notes(UnixMillis(0), bytes)
        && let Some(file) = NODE.feed.export_notes()
    {
        assert!(NODE.feed.import_notes(UnixMillis(u64::MAX), file.as_bytes()));
        assert_eq!(NODE.feed.export_notes(), Some(file));
    }
}
