//! Only keys that are declared replaceable are evicted early.

use super::{adaptive_config_of, at, check_sound, config_of, item, key, store_of};
use crate::{Eviction, NamespaceConfig, Store};

const MEMORY: usize = 4 << 20;
const VALUE_BYTES: usize = 2000;
const ITEMS: usize = MEMORY / VALUE_BYTES;
const POPULAR_PAGES: usize = ITEMS * 3 / 4;
const SESSIONS: usize = 50;

/// Reads a key, and stores it after a miss, as Laravel does with a session. Returns whether it was a hit.
fn read_through(store: &Store, name: &str) -> bool {
    let is_hit = store.get(at(0), &key(name)).is_some();
    if !is_hit {
        store.apply(at(0), &key(name), None, &item(at(0), &[0; VALUE_BYTES]));
    }
    is_hit
}

/// Returns how many new sessions outlast the writing of a quarter of the memory, in a store full of popular pages.
fn sessions_kept(store: &Store) -> usize {
    let visit = || (0..SESSIONS).filter(|number| read_through(store, &format!("session:{number}"))).count();

    // The pages are read at any age. If only new ones were, `adaptive` would keep new items longer.
    for step in 0..8 * ITEMS {
        read_through(store, &format!("page:{}", step % POPULAR_PAGES));
        if step % 8 == 0 {
            read_through(store, &format!("page:once-{step}"));
        }
    }

    visit();
    for page in 0..ITEMS / 4 {
        read_through(store, &format!("page:new-{page}"));
    }

    check_sound(store, at(0));
    visit()
}

#[test]
fn new_items_wait_for_their_first_read_although_every_miss_is_stored_again() {
    assert_eq!(sessions_kept(&store_of(MEMORY)), SESSIONS);
    assert_eq!(sessions_kept(&Store::new(adaptive_config_of(MEMORY))), 0);
}

#[test]
fn a_namespace_has_its_own_policy() {
    let pages = NamespaceConfig { prefix: b"page:", eviction: Eviction::Adaptive };
    let sessions = NamespaceConfig { prefix: b"session:", eviction: Eviction::Lru };
    let replaceable_sessions = NamespaceConfig { eviction: Eviction::Adaptive, ..sessions };

    assert_eq!(sessions_kept(&Store::with_namespaces(config_of(MEMORY), &[pages])), SESSIONS);
    assert_eq!(sessions_kept(&Store::with_namespaces(adaptive_config_of(MEMORY), &[sessions])), SESSIONS);
    assert_eq!(sessions_kept(&Store::with_namespaces(config_of(MEMORY), &[pages, replaceable_sessions])), 0);
}

#[test]
fn items_in_use_stay_while_they_move_between_the_queues() {
    let store = store_of(MEMORY);
    for page in 0..6 * ITEMS {
        read_through(&store, &format!("page:{page}"));
        let is_hit = read_through(&store, &format!("session:{}", page % SESSIONS));
        assert!(is_hit || page < SESSIONS, "after {page} pages");
    }
    check_sound(&store, at(0));
}
