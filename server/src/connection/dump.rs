//! Lists the node's items for `lru_crawler metadump` and `mgdump`.
//!
//! One page is sent in each time slice, and only when the client has read most of the earlier pages. So neither a slow
//! nor a fast client disturbs others.

use std::io::Write;

use memring_engine::now::Now;
use memring_engine::report::{self, DumpCursor};
use memring_engine::store::ItemMetadata;
use memring_protocol::entry::{ItemMarks, WallOffset};
use memring_protocol::text::{ErrorReply, Response, SlabClasses, put_key_as_sent, put_uri_encoded};

use super::pending::ReplyPart;
use super::{Connection, Mode, Stall};

/// No page is produced while this many bytes are unsent.
pub(super) const DUMP_AHEAD_BYTES: usize = 64 * 1024;

/// The number of items that fills a page: at most about 110 KB, with keys of 250 bytes that are all encoded. A page
/// also includes the rest of its last partition, about 600 items on a node with ten million.
const DUMP_PAGE_ITEMS: usize = 128;

/// The format of a dump's lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DumpFormat {
    /// The item's metadata, without its value.
    Metadump,
    /// An `mg` command that reads the item.
    Mgdump,
}

/// The state of a dump in progress.
#[derive(Debug)]
pub(super) struct Dump {
    format: DumpFormat,
    classes: SlabClasses,
    cursor: DumpCursor,
}

impl Connection {
    /// Starts a dump. It is refused if it was pipelined behind other commands.
    pub(super) fn start_dump(&mut self, format: DumpFormat, classes: Option<SlabClasses>) -> Result<(), Stall> {
        let shared = &self.thread.handler.context.shared;
        let refusal = match classes {
            _ if !shared.is_crawler_enabled() => ErrorReply::CrawlerDisabled,
            _ if !shared.settings().dump_enabled => format.disabled_error(),
            _ if self.pipelined => format.pipelined_error(),
            _ if !self.mailbox.replies.borrow().is_idle() => return Err(Stall::InFlight),
            None => ErrorReply::BadClass,
            Some(classes) => {
                self.mode = Mode::Dumping(Dump { format, classes, cursor: DumpCursor::default() });
                self.mailbox.replies.borrow_mut().push_immediate(ReplyPart::Whole, &Response::Ok);
                return Ok(());
            }
        };
        self.mailbox.replies.borrow_mut().reject(refusal);
        Ok(())
    }

    /// Sends the next page if the client has read enough. Nothing else is in flight meanwhile.
    pub(super) fn advance_dump(&mut self, now: Now) -> Stall {
        let Mode::Dumping(dump) = &mut self.mode else { return Stall::Yield };
        if self.mailbox.is_stopping() {
            self.closing = true;
            self.mode = Mode::Commands;
            return Stall::Input;
        }
        let mut replies = self.mailbox.replies.borrow_mut();
        if replies.unsent() >= DUMP_AHEAD_BYTES {
            return Stall::Yield;
        }
        let shared = &self.thread.handler.context.shared;
        let (mut page, ahead) = (Vec::new(), shared.wall_ahead());
        let (listings, next) = report::dump(shared, now, dump.cursor, DUMP_PAGE_ITEMS);
        for listing in listings.iter().filter(|listing| dump.classes.has(listing.class())) {
            dump.format.put(listing, ahead, &mut page);
        }
        let ended = next.is_none();
        if ended {
            page.extend_from_slice(dump.format.terminator());
        }
        dump.cursor = next.unwrap_or_default();
        replies.push_immediate(ReplyPart::Whole, &Response::Text(page.into()));
        if ended {
            self.mode = Mode::Commands;
        }
        Stall::Yield
    }
}

impl DumpFormat {
    fn put(self, listing: &ItemMetadata, ahead: WallOffset, page: &mut Vec<u8>) {
        match self {
            Self::Metadump => {
                page.extend_from_slice(b"key=");
                put_uri_encoded(&listing.key, page);
                let expiry = listing.expiry.on_wall(ahead).unix_seconds().map_or(-1, i64::from);
                let accessed = ahead.to_wall_second(listing.accessed_s);
                let fetched = if listing.fetched { "yes" } else { "no" };
                writeln!(
                    page,
                    " exp={expiry} la={accessed} cas={} fetch={fetched} cls={} size={} flags={} ",
                    listing.cas,
                    listing.class(),
                    listing.size(),
                    listing.flags,
                )
                .expect("writing to a Vec cannot fail");
            }
            Self::Mgdump => {
                page.extend_from_slice(b"mg ");
                let in_base64 = listing.marks.has(ItemMarks::BINARY_KEY);
                put_key_as_sent(&listing.key, in_base64, page);
                page.extend_from_slice(if in_base64 { b" b\r\n" } else { b"\r\n" });
            }
        }
    }

    fn terminator(self) -> &'static [u8] {
        match self {
            Self::Metadump => b"END\r\n",
            Self::Mgdump => b"EN\r\n",
        }
    }

    fn disabled_error(self) -> ErrorReply {
        match self {
            Self::Metadump => ErrorReply::MetadumpDisabled,
            Self::Mgdump => ErrorReply::MgdumpDisabled,
        }
    }

    fn pipelined_error(self) -> ErrorReply {
        match self {
            Self::Metadump => ErrorReply::PipelinedMetadump,
            Self::Mgdump => ErrorReply::PipelinedMgdump,
        }
    }
}
