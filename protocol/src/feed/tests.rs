//! The texts of the feed's format 1, which later releases must still read and write.

use super::{ChangeKind, FeedError, FeedRequest, Notes, Page, Position};

const PAGE: &str = "1\npage 00000000000000ab n1 5 8 9 1 2 true false\nmembers 3 4\nmember n1 a true * * [::1]:11211\n\
                    member n2 b false 6 7 *\nwrite 6 70 100 a%20%2A\ndelete 7 0 0 b\nflush 8 71 60 *\n";

#[test]
fn answers_are_written_as_they_are_read() {
    let page = Page::parse(PAGE.as_bytes()).unwrap();
    assert_eq!((page.since, page.upto, page.now), (Position(5), Position(8), Position(9)));
    assert_eq!((page.changes[0].amount, &page.changes[0].key[..]), (100, &b"a *"[..]));
    assert_eq!((page.changes[2].kind, &page.changes[2].key[..]), (ChangeKind::Flush, &b""[..]));
    assert_eq!(page.to_text(), PAGE);

    let notes = "1\nnotes 00000000000000ab 9\nname 8 {}\n";
    assert_eq!(Notes::parse(notes.as_bytes()).unwrap().to_text(), notes);
}

#[test]
fn a_page_with_an_unknown_change_or_format_is_refused() {
    for (good, bad) in [("1\npage", "2\npage"), ("delete", "rename"), ("%2A", "%2"), ("members 3 4\n", "")] {
        assert_eq!(Page::parse(PAGE.replace(good, bad).as_bytes()), Err(FeedError), "{bad}");
    }
}

#[test]
fn requests_are_written_as_they_are_read() {
    for rest in [
        "read deletes * 0 0 9 *",
        "read values 00000000000000ab 3 7 0 a b%3A",
        "notes",
        "note a b",
        "flush 5 *",
        "flush-before 7 0 a",
    ] {
        let line = format!("feed {rest}").into_bytes();
        assert_eq!(FeedRequest::parse(&line).unwrap().to_line(), line);
    }
}

#[test]
fn malformed_requests_are_refused() {
    let long_key = format!("delete {}", "k".repeat(251));
    let long_note = format!("note a {}", "t".repeat(2000));

    for rest in ["", "read deletes * 0 0 9", "notes a", "delete *", "flush 999999999 *", &long_key, &long_note] {
        assert_eq!(FeedRequest::parse(format!("feed {rest}").as_bytes()), None, "{rest}");
    }
}
