//! The bodies of the messages about the estimate of the hit ratio.
//!
//! ```text
//! samples   tag 0, rate, overflowed u8, reset u8, count u16, for each namespace: token u64, hits u64, misses u64,
//!           count u32, for each sample: token u64, access u8, namespace u16, key length u8, value length u32, expiry u32
//! estimate  tag 1, rate, capacity u64, settled u8, optional curve, optional hit ratio with one cold replica,
//!           count u16, for each namespace: token u64, curve
//! rate      base u32, size bits u8
//! curve     six hit ratios, each a u16
//! ```

use super::FrameError;
use super::fields::{Writer, check_count, invalid_value};
use super::reader::Reader;
use crate::estimate::{
    Access, Estimate, EstimateMessage, HitCurve, HitRate, ReadCounts, SIZES, Sample, SampleBatch, SampleRate,
};
use crate::key::Token;
use crate::limits::{ESTIMATED_NAMESPACES_MAX, SAMPLES_MAX};

const SAMPLES: u8 = 0;
const ESTIMATE: u8 = 1;

/// By their numbers on the wire.
const ACCESSES: [Access; 5] = [Access::Hit, Access::Miss, Access::Write, Access::Touch, Access::Delete];

const SAMPLE_BYTES: usize = 20;

#[cold]
pub(super) fn put(message: &EstimateMessage, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    match message {
        EstimateMessage::Samples(batch) => put_batch(batch, writer),
        EstimateMessage::Estimate(estimate) => put_estimate(estimate, writer),
    }
}

#[cold]
pub(super) fn take(reader: &mut Reader<'_>) -> Result<Box<EstimateMessage>, FrameError> {
    match reader.u8()? {
        SAMPLES => Ok(Box::new(EstimateMessage::Samples(take_batch(reader)?))),
        ESTIMATE => Ok(Box::new(EstimateMessage::Estimate(take_estimate(reader)?))),
        other => Err(invalid_value("message about the estimate", other)),
    }
}

fn put_batch(batch: &SampleBatch, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    writer.u8(SAMPLES);
    put_rate(batch.rate, writer);
    writer.bool(batch.has_overflowed);
    writer.bool(batch.is_reset);
    put_namespaces(&batch.reads, writer, |writer, reads| {
        writer.u64(reads.hits);
        writer.u64(reads.misses);
    })?;
    check_count("samples", batch.samples.len(), SAMPLES_MAX)?;
    writer.u32(batch.samples.len() as u32);
    for sample in &batch.samples {
        writer.u64(sample.token.0);
        writer.u8(sample.access as u8);
        writer.u16(sample.namespace);
        writer.u8(sample.key_len);
        writer.u32(sample.value_len);
        writer.u32(sample.expiry_s);
    }
    Ok(())
}

fn take_batch(reader: &mut Reader<'_>) -> Result<SampleBatch, FrameError> {
    let (rate, has_overflowed, is_reset) = (take_rate(reader)?, reader.bool()?, reader.bool()?);
    let reads = take_namespaces(reader, |reader| Ok(ReadCounts { hits: reader.u64()?, misses: reader.u64()? }))?;
    let count = reader.u32()? as usize;
    check_count("samples", count, SAMPLES_MAX)?;
    let mut samples = reader.list(count, SAMPLE_BYTES)?;
    for _ in 0..count {
        let (token, access) = (Token(reader.u64()?), reader.u8()?);
        let access = *ACCESSES.get(usize::from(access)).ok_or_else(|| invalid_value("access", access))?;
        let (namespace, key_len) = (reader.u16()?, reader.u8()?);
        samples.push(Sample { token, access, namespace, key_len, value_len: reader.u32()?, expiry_s: reader.u32()? });
    }
    Ok(SampleBatch { rate, has_overflowed, is_reset, reads, samples })
}

fn put_estimate(estimate: &Estimate, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    writer.u8(ESTIMATE);
    put_rate(estimate.rate, writer);
    writer.u64(estimate.capacity_bytes);
    writer.bool(estimate.is_settled);
    writer.option(estimate.curve.as_ref(), put_curve);
    writer.option(estimate.with_one_cold_replica, |writer, rate| writer.u16(rate.hundredths()));
    put_namespaces(&estimate.namespaces, writer, put_curve)
}

fn take_estimate(reader: &mut Reader<'_>) -> Result<Estimate, FrameError> {
    Ok(Estimate {
        rate: take_rate(reader)?,
        capacity_bytes: reader.u64()?,
        is_settled: reader.bool()?,
        curve: reader.option(take_curve)?,
        with_one_cold_replica: reader.option(take_hit_rate)?,
        namespaces: take_namespaces(reader, take_curve)?,
    })
}

fn put_namespaces<T>(
    namespaces: &[(Token, T)],
    writer: &mut Writer<'_>,
    put: fn(&mut Writer<'_>, &T),
) -> Result<(), FrameError> {
    check_count("namespaces", namespaces.len(), ESTIMATED_NAMESPACES_MAX)?;
    writer.u16(namespaces.len() as u16);
    for (token, value) in namespaces {
        writer.u64(token.0);
        put(writer, value);
    }
    Ok(())
}

fn take_namespaces<T>(
    reader: &mut Reader<'_>,
    take: fn(&mut Reader<'_>) -> Result<T, FrameError>,
) -> Result<Vec<(Token, T)>, FrameError> {
    let count = usize::from(reader.u16()?);
    check_count("namespaces", count, ESTIMATED_NAMESPACES_MAX)?;
    (0..count).map(|_| Ok((Token(reader.u64()?), take(reader)?))).collect()
}

fn put_rate(rate: SampleRate, writer: &mut Writer<'_>) {
    writer.u32(rate.base);
    writer.u8(rate.size_bits);
}

fn take_rate(reader: &mut Reader<'_>) -> Result<SampleRate, FrameError> {
    match (reader.u32()?, reader.u8()?) {
        (base, size_bits) if u32::from(size_bits) < u32::BITS => Ok(SampleRate { base, size_bits }),
        (_, other) => Err(invalid_value("size bits", other)),
    }
}

fn put_curve(writer: &mut Writer<'_>, curve: &HitCurve) {
    curve.iter().for_each(|rate| writer.u16(rate.hundredths()));
}

fn take_curve(reader: &mut Reader<'_>) -> Result<HitCurve, FrameError> {
    let mut curve = [HitRate::default(); SIZES];
    for rate in &mut curve {
        *rate = take_hit_rate(reader)?;
    }
    Ok(curve)
}

fn take_hit_rate(reader: &mut Reader<'_>) -> Result<HitRate, FrameError> {
    let hundredths = reader.u16()?;
    HitRate::new(hundredths).ok_or(FrameError::Value { what: "hit ratio", value: hundredths.into() })
}
