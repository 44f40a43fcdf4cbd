//! memcached's grammars and the frames between nodes, through the crate's public interface.
//!
//! All files of this folder are modules of one executable, because each executable is linked and run on its own.

// Test support.
mod messages;
mod round_trip;
mod seeded;
mod text_stream;

mod binary;
mod frame_borrowed;
mod frame_context;
mod frame_fragments;
mod frame_golden;
mod frame_hostile;
mod frame_partial;
mod frame_properties;
mod frame_upcoming;
mod text_answers;
mod text_grammar;
mod text_properties;
