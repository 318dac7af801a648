//! Seeded histories of one bridge between a model of this broker and a model of a bad target.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod checks;
mod histories;
mod local;
mod scenarios;
mod target;
mod tenants;
mod world;

use mqtt::{Message, Qos};

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ mixed >> 31) % end
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn choose<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize]
    }
}

/// The payload is the number of the message in its history, and `!` if the target never accepts it.
fn message(topic: &str, number: u64, is_bad: bool) -> Message {
    let mut message = Message::new(topic, &[], format!("{number}{}", if is_bad { "!" } else { "" }).as_bytes());
    message.qos = Qos::AtLeastOnce;
    message
}

fn number_of(message: &Message) -> u64 {
    std::str::from_utf8(message.payload()).unwrap().trim_end_matches('!').parse().unwrap()
}

fn is_poison_message(message: &Message) -> bool {
    message.payload().ends_with(b"!")
}
