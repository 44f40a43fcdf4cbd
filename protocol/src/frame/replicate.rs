//! Bodies of the request to store a copy of an entry, and of its acknowledgement.
//!
//! The fence is the ballot (term number) of the sending leader. A replica that knows a higher ballot answers "fenced"
//! with that ballot. The optional last field says why an entry is sent that is not a new write. "Synced" means that the
//! replica's copy of the partition is complete.
//!
//! ```text
//! request          epoch u64, fence u8 (0, or 1 and ballot u64), key, entry u8 (0, or 1 and entry),
//!                  optionally: 1 restore: stamp u64 | 2 replay: popularity
//! acknowledgement  1 held: synced u8 | 2 fenced: ballot u64 | 3 refused: refusal
//! ```

use super::fields::{Writer, invalid_value};
use super::reader::{KeyField, Reader};
use super::{FrameError, popularity};
use crate::message::{Acknowledgement, Replicate, ReplicateRef, Resend};
use crate::ring::Epoch;
use crate::version::{Ballot, Stamp};

const RESTORE: u8 = 1;
const REPLAY: u8 = 2;

const HELD: u8 = 1;
const FENCED: u8 = 2;
const REFUSED: u8 = 3;

pub(super) fn put_request(request: &ReplicateRef<'_>, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    put_epoch_and_fence(request.epoch, request.fence, writer);
    writer.key(request.key)?;
    writer.bool(request.entry.is_some());
    if let Some(entry) = &request.entry {
        writer.entry(*entry)?;
    }
    if let Some(resend) = request.resend {
        put_resend(resend, writer);
    }
    Ok(())
}

/// Appends the three fields at once, because a leader sends them to each replica of each write.
#[inline]
fn put_epoch_and_fence(epoch: Epoch, fence: Option<Ballot>, writer: &mut Writer<'_>) {
    let Some(fence) = fence else {
        writer.u64(epoch.0);
        return writer.bool(false);
    };

    let mut fields = [u8::from(true); 8 + 1 + 8];
    fields[..8].copy_from_slice(&epoch.0.to_le_bytes());
    fields[9..].copy_from_slice(&fence.0.to_le_bytes());
    writer.buffer().extend_from_slice(&fields);
}

#[cold]
fn put_resend(resend: Resend, writer: &mut Writer<'_>) {
    match resend {
        Resend::Restore(stamp) => {
            writer.u8(RESTORE);
            writer.u64(stamp.0);
        }
        Resend::Replay(popular) => {
            writer.u8(REPLAY);
            popularity::put(popular, writer);
        }
    }
}

#[cold]
fn take_resend(reader: &mut Reader<'_>) -> Result<Resend, FrameError> {
    match reader.u8()? {
        RESTORE => Ok(Resend::Restore(Stamp(reader.u64()?))),
        REPLAY => Ok(Resend::Replay(popularity::take(reader)?)),
        other => Err(invalid_value("reason for a resend", other)),
    }
}

pub(super) fn take_request(reader: &mut Reader<'_>) -> Result<Replicate, FrameError> {
    let ReplicateRef { epoch, fence, key, entry, resend } = take_borrowed(reader)?;
    let entry = entry.map(|entry| reader.to_entry(&entry));
    Ok(Replicate { epoch, fence, key: key.to_key(), entry, resend })
}

pub(super) fn take_borrowed<'a>(reader: &mut Reader<'a>) -> Result<ReplicateRef<'a>, FrameError> {
    let epoch = Epoch(reader.u64()?);
    let fence = if reader.bool()? { Some(Ballot(reader.u64()?)) } else { None };
    let key = reader.key_ref()?;
    let entry = if reader.bool()? { Some(reader.entry_ref()?) } else { None };
    let resend = if reader.rest().is_empty() { None } else { Some(take_resend(reader)?) };
    Ok(ReplicateRef { epoch, fence, key, entry, resend })
}

/// Skips to the key of a request, and returns it.
pub(super) fn peek_key<'a>(reader: &mut Reader<'a>) -> Result<KeyField<'a>, FrameError> {
    let _epoch = reader.u64()?;
    if reader.bool()? {
        let _fence = reader.u64()?;
    }
    reader.key_field()
}

pub(super) fn put_acknowledgement(acknowledgement: Acknowledgement, writer: &mut Writer<'_>) {
    match acknowledgement {
        Acknowledgement::Held { synced } => {
            writer.u8(HELD);
            writer.bool(synced);
        }
        Acknowledgement::Fenced(ballot) => {
            writer.u8(FENCED);
            writer.u64(ballot.0);
        }
        Acknowledgement::Refused(refusal) => {
            writer.u8(REFUSED);
            writer.refusal(refusal);
        }
    }
}

pub(super) fn take_acknowledgement(reader: &mut Reader<'_>) -> Result<Acknowledgement, FrameError> {
    Ok(match reader.u8()? {
        HELD => Acknowledgement::Held { synced: reader.bool()? },
        FENCED => Acknowledgement::Fenced(Ballot(reader.u64()?)),
        REFUSED => Acknowledgement::Refused(reader.refusal()?),
        other => return Err(invalid_value("acknowledgement", other)),
    })
}
