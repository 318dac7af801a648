//! State that most sessions rarely have. It takes no memory until it first changes. Only
//! [`Session::free_if_empty`](super::Session::rest) frees it.

use std::fmt;
use std::ops::{Deref, DerefMut};

/// A value that reads as [`EmptyValue::EMPTY`] until it first changes. Mutable access allocates it.
pub(super) struct Lazy<T>(Option<Box<T>>);

pub(super) trait EmptyValue: Default + 'static {
    const EMPTY: &'static Self;

    /// Whether the value can be dropped without loss.
    fn is_empty(&self) -> bool;
}

impl<T: EmptyValue> Lazy<T> {
    /// The value, if it was allocated. This never allocates.
    pub(super) fn existing(&mut self) -> Option<&mut T> {
        self.0.as_deref_mut()
    }

    pub(super) const fn is_none(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn free_if_empty(&mut self) {
        self.0.take_if(|value| value.is_empty());
    }
}

impl<T: EmptyValue> Default for Lazy<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: EmptyValue> From<T> for Lazy<T> {
    fn from(value: T) -> Self {
        Self((!value.is_empty()).then(|| Box::new(value)))
    }
}

impl<T: EmptyValue> Deref for Lazy<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::EMPTY)
    }
}

impl<T: EmptyValue> DerefMut for Lazy<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: EmptyValue + fmt::Debug> fmt::Debug for Lazy<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
