//! Names for the store's argument `bump`, which says whether a lookup counts as an access of the item.

pub(crate) const AS_ACCESS: bool = true;

pub(crate) const AS_PEEK: bool = false;
