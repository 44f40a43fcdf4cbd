//! Writes an item as a get answers it, from the store straight into the reply.

use bytes::{BufMut, BytesMut};
use memring_protocol::key::KeyRef;
use memring_protocol::text::{VALUE_OVERHEAD, put_value_line};
use memring_store::ItemView;

/// Appends the item's line and its value of `value_len` bytes.
#[inline(always)]
pub(crate) fn put_block(item: &ItemView<'_>, value_len: usize, key: KeyRef<'_>, with_cas: bool, out: &mut BytesMut) {
    out.reserve(VALUE_OVERHEAD + key.len() + value_len);
    put_value_line(key.as_bytes(), item.flags(), value_len, with_cas.then(|| item.cas()), out);
    item.copy_value(out);
    out.put_slice(b"\r\n");
}
