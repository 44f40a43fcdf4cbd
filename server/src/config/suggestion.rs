//! Finds the name that somebody probably meant who wrote an unknown one.
//!
//! Must not know what the names stand for.

/// How alike two names must be, of 1: as the command line's own parser has it.
const SIMILARITY_MIN: f64 = 0.8;

/// The known name that this one is the beginning of, or else the one that is most like it, if one is.
pub(super) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    if let Some(completion) = known.clone().find(|known| known.starts_with(name)) {
        return Some(completion);
    }
    let rated =
        known.map(|known| (strsim::jaro(name, known), known)).filter(|(similarity, _)| *similarity > SIMILARITY_MIN);
    rated.max_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, known)| known)
}
