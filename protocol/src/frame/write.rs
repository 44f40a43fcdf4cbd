//! Encodes and decodes the bodies of write requests and their replies.
//!
//! The node that a client talks to sends each write to the *leader*, the replica that orders the key's writes. A
//! request has these fields, in this order:
//!
//! ```text
//! epoch       u64  the number of the sender's ring config
//! copies      u8   how many replicas must store the result
//! options     u8   the bits TAKEOVER, BACKGROUND and OFFER
//! offered_by  u16  only with OFFER: the sender's member number
//! above, upto u64  the range of leaders' terms (ballots) in which the write may be applied; this makes retries safe
//! timeout_ms  u32  how long the sender waits; the top two bits are flags
//! key, then the mutation: the change to apply
//! ```
//!
//! An enum is one of the tag bytes below, followed by the variant's fields in the order in which its `put_` function
//! writes them. An option is a byte 0, or 1 and the value. `compare` is the cas token that the item must have, and
//! `token` is the cas token that it gets.

use super::fields::{Writer, invalid_value};
use super::reader::{KeyField, Reader};
use super::{FrameError, OutgoingWrite};
use crate::entry::ValueRef;
use crate::message::{
    ArithmeticMutation, ArithmeticResult, ArithmeticStep, GetMutation, Invalidate, ItemResult, Mutation,
    MutationOutcome, NewValue, RemoveMutation, RequestId, StoreMode, StoreMutation, WriteReply, WriteRequest,
};
use crate::ring::Epoch;
use crate::version::Ballot;

// Tags of `Mutation`.
const STORE: u8 = 1;
const ARITHMETIC: u8 = 2;
const META_GET: u8 = 3;
const TOUCH: u8 = 4;
const REMOVE: u8 = 5;
const CONFIRM: u8 = 6;
const GET_AND_TOUCH: u8 = 7;

// Tags of `StoreMode`.
const SET: u8 = 1;
const ADD: u8 = 2;
const REPLACE: u8 = 3;
const APPEND: u8 = 4;
const PREPEND: u8 = 5;

const UP: u8 = 1;
const DOWN: u8 = 2;

// Tags of `WriteReply`.
const DONE: u8 = 1;
const REDIRECT: u8 = 2;
const REFUSED: u8 = 3;
const IN_DOUBT: u8 = 4;
const DEPOSED: u8 = 5;
const ORDERED: u8 = 6;

// Tags of `MutationOutcome`.
const STORED: u8 = 1;
const NOT_STORED: u8 = 2;
const EXISTS: u8 = 3;
const NOT_FOUND: u8 = 4;
const DELETED: u8 = 5;
const TOUCHED: u8 = 6;
const NUMBER: u8 = 7;
const FOUND_ITEM: u8 = 8;
const MISS: u8 = 9;
const NON_NUMERIC: u8 = 10;
const TOO_LARGE: u8 = 11;
const OUT_OF_MEMORY: u8 = 12;

/// The receiver is to become the leader, because the sender cannot reach the present one.
const TAKEOVER: u8 = 1;
/// The write is background work, such as an export.
const BACKGROUND: u8 = 2;
/// The sender offers to store the entry itself.
const OFFER: u8 = 4;

pub(super) fn put_request(request: &OutgoingWrite<'_>, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    writer.u64(request.epoch.0);
    writer.u8(request.copies);
    let options = (u8::from(request.takeover) * TAKEOVER) | (u8::from(request.is_background) * BACKGROUND);
    match request.offered_by {
        Some(slot) => {
            writer.u8(options | OFFER);
            writer.u16(slot.number());
        }
        None => writer.u8(options),
    }
    writer.u64(request.above.0);
    writer.u64(request.upto.0);
    writer.u32(request.timeout_ms);
    writer.key(request.key)?;
    put_mutation(request.mutation, writer)
}

pub(super) fn take_request(id: RequestId, reader: &mut Reader<'_>) -> Result<WriteRequest, FrameError> {
    let epoch = Epoch(reader.u64()?);
    let copies = reader.u8()?;
    let options = reader.u8()?;
    if options > TAKEOVER | BACKGROUND | OFFER {
        return Err(invalid_value("option of a write", options));
    }
    let (takeover, is_background) = (options & TAKEOVER != 0, options & BACKGROUND != 0);
    let offered_by = if options & OFFER != 0 { Some(reader.slot()?) } else { None };
    let above = Ballot(reader.u64()?);
    let upto = Ballot(reader.u64()?);
    let timeout_ms = reader.u32()?;
    let key = reader.key()?;
    let mutation = take_mutation(id, reader)?;
    Ok(WriteRequest { epoch, key, mutation, copies, takeover, above, upto, timeout_ms, is_background, offered_by })
}

/// Skips to the key of a request, and returns it.
pub(super) fn peek_key<'a>(reader: &mut Reader<'a>) -> Result<KeyField<'a>, FrameError> {
    let (_epoch, _copies, options) = (reader.u64()?, reader.u8()?, reader.u8()?);
    if options & OFFER != 0 {
        let _offered_by = reader.u16()?;
    }
    let (_above, _upto, _timeout_ms) = (reader.u64()?, reader.u64()?, reader.u32()?);
    reader.key_field()
}

/// Whether a reply is [`WriteReply::Ordered`].
pub(super) fn is_ordered(reader: &mut Reader<'_>) -> bool {
    matches!(reader.u8(), Ok(ORDERED))
}

pub(super) fn put_mutation(mutation: &Mutation, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    match mutation {
        Mutation::Store(store) => {
            writer.u8(STORE);
            put_store(store, writer)?;
        }
        Mutation::Arithmetic(arithmetic) => {
            writer.u8(ARITHMETIC);
            put_arithmetic(arithmetic, writer);
        }
        Mutation::MetaGet(get) => {
            writer.u8(META_GET);
            put_meta_get(get, writer);
        }
        Mutation::Touch(expiry) => {
            writer.u8(TOUCH);
            writer.expiry(*expiry);
        }
        Mutation::GetAndTouch(expiry) => {
            writer.u8(GET_AND_TOUCH);
            writer.expiry(*expiry);
        }
        Mutation::Remove(remove) => {
            writer.u8(REMOVE);
            put_remove(remove, writer);
        }
        Mutation::Confirm => writer.u8(CONFIRM),
    }
    Ok(())
}

pub(super) fn take_mutation(id: RequestId, reader: &mut Reader<'_>) -> Result<Mutation, FrameError> {
    Ok(match reader.u8()? {
        STORE => Mutation::Store(take_store(reader)?),
        ARITHMETIC => Mutation::Arithmetic(take_arithmetic(reader)?),
        META_GET => Mutation::MetaGet(take_meta_get(reader)?),
        TOUCH => Mutation::Touch(reader.expiry()?),
        GET_AND_TOUCH => Mutation::GetAndTouch(reader.expiry()?),
        REMOVE => Mutation::Remove(take_remove(reader)?),
        CONFIRM => Mutation::Confirm,
        tag => return Err(FrameError::UnknownMutation { id, tag }),
    })
}

fn put_store(store: &StoreMutation, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    writer.u8(match store.mode {
        StoreMode::Set => SET,
        StoreMode::Add => ADD,
        StoreMode::Replace => REPLACE,
        StoreMode::Append => APPEND,
        StoreMode::Prepend => PREPEND,
    });
    writer.option(store.compare, Writer::u64);
    writer.bool(store.accept_older);
    writer.option(store.token, Writer::u64);
    writer.bool(store.create);
    writer.u32(store.new.flags);
    writer.expiry(store.new.expiry);
    writer.bool(store.new.binary_key);
    writer.value(ValueRef::Shared(&store.new.value))
}

fn take_store(reader: &mut Reader<'_>) -> Result<StoreMutation, FrameError> {
    let mode = match reader.u8()? {
        SET => StoreMode::Set,
        ADD => StoreMode::Add,
        REPLACE => StoreMode::Replace,
        APPEND => StoreMode::Append,
        PREPEND => StoreMode::Prepend,
        other => return Err(invalid_value("way to store", other)),
    };
    let compare = reader.option(Reader::u64)?;
    let accept_older = reader.bool()?;
    let token = reader.option(Reader::u64)?;
    let create = reader.bool()?;
    let (flags, expiry, binary_key) = (reader.u32()?, reader.expiry()?, reader.bool()?);
    let new = NewValue { value: reader.value()?, flags, expiry, binary_key };
    Ok(StoreMutation { mode, new, compare, accept_older, token, create })
}

fn put_arithmetic(arithmetic: &ArithmeticMutation, writer: &mut Writer<'_>) {
    let (direction, by) = match arithmetic.step {
        ArithmeticStep::Up(by) => (UP, by),
        ArithmeticStep::Down(by) => (DOWN, by),
    };
    writer.u8(direction);
    writer.u64(by);
    writer.option(arithmetic.compare, Writer::u64);
    writer.option(arithmetic.token, Writer::u64);
    writer.option(arithmetic.expiry, Writer::expiry);
    writer.option(arithmetic.create, |writer, (number, expiry)| {
        writer.u64(number);
        writer.expiry(expiry);
    });
}

fn take_arithmetic(reader: &mut Reader<'_>) -> Result<ArithmeticMutation, FrameError> {
    let step = match (reader.u8()?, reader.u64()?) {
        (UP, by) => ArithmeticStep::Up(by),
        (DOWN, by) => ArithmeticStep::Down(by),
        (other, _) => return Err(invalid_value("step", other)),
    };
    let compare = reader.option(Reader::u64)?;
    let token = reader.option(Reader::u64)?;
    let expiry = reader.option(Reader::expiry)?;
    let create = reader.option(|reader| Ok((reader.u64()?, reader.expiry()?)))?;
    Ok(ArithmeticMutation { step, compare, token, expiry, create })
}

fn put_meta_get(get: &GetMutation, writer: &mut Writer<'_>) {
    writer.option(get.expiry, Writer::expiry);
    writer.option(get.recache, Writer::expiry);
    writer.bool(get.recache_after_touch);
    writer.option(get.create, Writer::expiry);
    writer.option(get.token, Writer::u64);
    writer.bool(get.is_peek);
}

fn take_meta_get(reader: &mut Reader<'_>) -> Result<GetMutation, FrameError> {
    Ok(GetMutation {
        expiry: reader.option(Reader::expiry)?,
        recache: reader.option(Reader::expiry)?,
        recache_after_touch: reader.bool()?,
        create: reader.option(Reader::expiry)?,
        token: reader.option(Reader::u64)?,
        is_peek: reader.bool()?,
    })
}

fn put_remove(remove: &RemoveMutation, writer: &mut Writer<'_>) {
    writer.option(remove.compare, Writer::u64);
    writer.option(remove.invalidate, |writer, invalidate| {
        writer.bool(invalidate.stale);
        writer.option(invalidate.empty, Writer::u32);
        writer.option(invalidate.expiry, Writer::expiry);
        writer.option(invalidate.token, Writer::u64);
    });
}

fn take_remove(reader: &mut Reader<'_>) -> Result<RemoveMutation, FrameError> {
    let compare = reader.option(Reader::u64)?;
    let invalidate = reader.option(|reader| {
        Ok(Invalidate {
            stale: reader.bool()?,
            empty: reader.option(Reader::u32)?,
            expiry: reader.option(Reader::expiry)?,
            token: reader.option(Reader::u64)?,
        })
    })?;
    Ok(RemoveMutation { compare, invalidate })
}

pub(super) fn put_reply(reply: &WriteReply, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    match reply {
        WriteReply::Done(outcome) => {
            writer.u8(DONE);
            put_outcome(outcome, writer)?;
        }
        WriteReply::Ordered(version) => {
            writer.u8(ORDERED);
            writer.version(*version);
        }
        WriteReply::Redirect(slot) => {
            writer.u8(REDIRECT);
            writer.u16(slot.number());
        }
        WriteReply::Deposed(slot) => {
            writer.u8(DEPOSED);
            writer.u16(slot.number());
        }
        WriteReply::Refused(refusal) => {
            writer.u8(REFUSED);
            writer.refusal(*refusal);
        }
        WriteReply::InDoubt { acknowledged, needed } => {
            writer.u8(IN_DOUBT);
            writer.u8(*acknowledged);
            writer.u8(*needed);
        }
    }
    Ok(())
}

pub(super) fn take_reply(reader: &mut Reader<'_>) -> Result<WriteReply, FrameError> {
    Ok(match reader.u8()? {
        DONE => WriteReply::Done(take_outcome(reader)?),
        ORDERED => WriteReply::Ordered(reader.version()?),
        REDIRECT => WriteReply::Redirect(reader.slot()?),
        DEPOSED => WriteReply::Deposed(reader.slot()?),
        REFUSED => WriteReply::Refused(reader.refusal()?),
        IN_DOUBT => WriteReply::InDoubt { acknowledged: reader.u8()?, needed: reader.u8()? },
        other => return Err(invalid_value("reply to a write", other)),
    })
}

pub(super) fn put_outcome(outcome: &MutationOutcome, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    match outcome {
        MutationOutcome::Stored { token, bytes } => {
            writer.u8(STORED);
            writer.u64(*token);
            writer.u32(*bytes);
        }
        MutationOutcome::NotStored => writer.u8(NOT_STORED),
        MutationOutcome::Exists => writer.u8(EXISTS),
        MutationOutcome::NotFound => writer.u8(NOT_FOUND),
        MutationOutcome::Deleted => writer.u8(DELETED),
        MutationOutcome::Touched => writer.u8(TOUCHED),
        MutationOutcome::Number(result) => {
            writer.u8(NUMBER);
            writer.u64(result.number);
            writer.u64(result.token);
            writer.expiry(result.old_expiry);
            writer.expiry(result.expiry);
        }
        MutationOutcome::Item(result) => {
            writer.u8(FOUND_ITEM);
            writer.item(&(&result.item).into())?;
            writer.access_info(result.access);
            writer.expiry(result.old_expiry);
            writer.bool(result.won);
            writer.bool(result.created);
        }
        MutationOutcome::Miss => writer.u8(MISS),
        MutationOutcome::NonNumeric => writer.u8(NON_NUMERIC),
        MutationOutcome::TooLarge => writer.u8(TOO_LARGE),
        MutationOutcome::OutOfMemory => writer.u8(OUT_OF_MEMORY),
    }
    Ok(())
}

pub(super) fn take_outcome(reader: &mut Reader<'_>) -> Result<MutationOutcome, FrameError> {
    Ok(match reader.u8()? {
        STORED => MutationOutcome::Stored { token: reader.u64()?, bytes: reader.u32()? },
        NOT_STORED => MutationOutcome::NotStored,
        EXISTS => MutationOutcome::Exists,
        NOT_FOUND => MutationOutcome::NotFound,
        DELETED => MutationOutcome::Deleted,
        TOUCHED => MutationOutcome::Touched,
        NUMBER => MutationOutcome::Number(ArithmeticResult {
            number: reader.u64()?,
            token: reader.u64()?,
            old_expiry: reader.expiry()?,
            expiry: reader.expiry()?,
        }),
        FOUND_ITEM => MutationOutcome::Item(ItemResult {
            item: reader.item()?,
            access: reader.access_info()?,
            old_expiry: reader.expiry()?,
            won: reader.bool()?,
            created: reader.bool()?,
        }),
        MISS => MutationOutcome::Miss,
        NON_NUMERIC => MutationOutcome::NonNumeric,
        TOO_LARGE => MutationOutcome::TooLarge,
        OUT_OF_MEMORY => MutationOutcome::OutOfMemory,
        other => return Err(invalid_value("outcome", other)),
    })
}
