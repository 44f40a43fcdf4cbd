//! Suggests a known name for a mistyped one.

/// The Jaro similarity above which a name is suggested, as in clap.
const SIMILARITY_MIN: f64 = 0.8;

/// Returns a known name that starts with `name`, or else the most similar one, if any is similar enough.
pub(crate) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    if let Some(completion) = known.clone().find(|known| known.starts_with(name)) {
        return Some(completion);
    }
    let rated =
        known.map(|known| (strsim::jaro(name, known), known)).filter(|(similarity, _)| *similarity > SIMILARITY_MIN);
    rated.max_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, known)| known)
}
