//! Encodes and decodes the mutations of a batch and their outcomes, for the body of a [custom frame](super::encode_custom).
//!
//! The elements follow each other without a count, in the form that they have in a write and its reply. Expiry times are
//! in milliseconds. Each outcome begins with one of the tags below.

use bytes::{Bytes, BytesMut};

use super::FrameError;
use super::fields::{ExpiryFormat, Writer, check_count, invalid_value};
use super::reader::Reader;
use super::write::{put_mutation, put_outcome, take_mutation, take_outcome};
use crate::entry::Item;
use crate::message::{ItemResult, Mutation, MutationOutcome, RequestId};

/// Nobody knows the outcome, so nothing follows.
const IN_DOUBT: u8 = 1;
const COMPLETE: u8 = 2;
/// An item follows without its value, which is that of the item before it.
const SAME_VALUE: u8 = 3;

/// Appends mutations.
pub fn encode_mutations(mutations: &[Mutation], out: &mut BytesMut) -> Result<(), FrameError> {
    let mut writer = Writer::new(out).with_expiry_format(ExpiryFormat::Milliseconds);
    mutations.iter().try_for_each(|mutation| put_mutation(mutation, &mut writer))
}

/// Decodes all of `body`, which may have up to `count_max` mutations.
pub fn decode_mutations(body: &[u8], count_max: usize) -> Result<Vec<Mutation>, FrameError> {
    let mut reader = Reader::new(body).with_millis(true);
    let mut mutations = Vec::new();

    while !reader.rest().is_empty() {
        check_count("mutations of a batch", mutations.len() + 1, count_max)?;
        mutations.push(match take_mutation(RequestId(0), &mut reader) {
            // A link stays open after that error, but a sender must know which mutations it may batch.
            Err(FrameError::UnknownMutation { tag, .. }) => return Err(invalid_value("mutation of a batch", tag)),
            result => result?,
        });
    }
    Ok(mutations)
}

/// Appends outcomes, of which `None` is in doubt. Consecutive items that share their value carry it once.
pub fn encode_outcomes(outcomes: &[Option<MutationOutcome>], out: &mut BytesMut) -> Result<(), FrameError> {
    let mut writer = Writer::new(out).with_expiry_format(ExpiryFormat::Milliseconds);
    let mut last_value = None;

    for outcome in outcomes {
        match outcome {
            None => writer.u8(IN_DOUBT),
            Some(MutationOutcome::Item(found)) if last_value == Some(found.item.value.as_ptr_range()) => {
                let item = Item { value: Bytes::new(), ..found.item };
                writer.u8(SAME_VALUE);
                put_outcome(&MutationOutcome::Item(ItemResult { item, ..*found }), &mut writer)?;
            }
            Some(outcome) => {
                if let MutationOutcome::Item(found) = outcome {
                    last_value = Some(found.item.value.as_ptr_range());
                }
                writer.u8(COMPLETE);
                put_outcome(outcome, &mut writer)?;
            }
        }
    }
    Ok(())
}

/// Decodes all of `body`, which may have up to `count_max` outcomes.
pub fn decode_outcomes(body: &[u8], count_max: usize) -> Result<Vec<Option<MutationOutcome>>, FrameError> {
    let mut reader = Reader::new(body).with_millis(true);
    let mut outcomes = Vec::new();
    let mut last_value = Bytes::new();

    while !reader.rest().is_empty() {
        check_count("outcomes of a batch", outcomes.len() + 1, count_max)?;

        let tag = reader.u8()?;
        let mut outcome = match tag {
            IN_DOUBT => None,
            COMPLETE | SAME_VALUE => Some(take_outcome(&mut reader)?),
            _ => return Err(invalid_value("outcome of a batch", tag)),
        };

        if let Some(MutationOutcome::Item(found)) = &mut outcome {
            if tag == COMPLETE {
                last_value = found.item.value.clone();
            }
            found.item.value = last_value.clone();
        }
        outcomes.push(outcome);
    }
    Ok(outcomes)
}
