//! Replicates retained messages to all nodes.
//!
//! A node sends each write with its stamp to the peers that are up, as a forwarded message. A peer finds missed writes
//! when a link opens, and periodically. It compares sums of buckets, lists the differences, and fetches newer messages.
//! Each side does this for itself, with one peer and one page at a time.

mod answer;
mod round;

pub(crate) use answer::answer;
#[cfg(test)]
pub(crate) use round::round;
pub(crate) use round::run;
