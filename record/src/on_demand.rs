//! State that takes memory only while there is something in it.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};

/// A type whose default says that there is nothing to remember.
pub trait Vacant: Default + 'static {
    /// One default, for all who only look.
    fn vacant() -> &'static Self;

    /// Whether the default could take its place unnoticed. A field that is overlooked here is lost
    /// by [`OnDemand::release`]: so compare the whole, or name all fields in a pattern.
    fn is_vacant(&self) -> bool;
}

impl<T: 'static> Vacant for VecDeque<T> {
    fn vacant() -> &'static Self {
        const { &VecDeque::new() }
    }

    fn is_vacant(&self) -> bool {
        self.is_empty()
    }
}

impl<T: 'static> Vacant for Option<T> {
    fn vacant() -> &'static Self {
        const { &None }
    }

    fn is_vacant(&self) -> bool {
        self.is_none()
    }
}

/// A `T` that takes the room of a pointer until it is changed: of thousands of replicas few are
/// busy or damaged at a time, and an empty queue alone has the size of four pointers.
///
/// Any mutable use allocates, even one that changes nothing; [`if_present`](Self::if_present) does not.
///
/// ```
/// use highwater_record::{OnDemand, Vacant};
///
/// #[derive(Default, PartialEq)]
/// struct Holes(Vec<u64>);
///
/// impl Vacant for Holes {
///     fn vacant() -> &'static Holes {
///         const { &Holes(Vec::new()) }
///     }
///
///     fn is_vacant(&self) -> bool {
///         self == Holes::vacant()
///     }
/// }
///
/// let mut holes = OnDemand::<Holes>::default();
/// assert!(holes.0.is_empty());
/// assert!(holes.if_present().is_none());
/// holes.0.push(7);
/// holes.release();
/// assert_eq!(holes.0.pop(), Some(7));
/// holes.release();
/// assert!(holes.if_present().is_none());
/// ```
#[derive(Debug, Clone, Default)]
pub struct OnDemand<T> {
    present: Option<Box<T>>,
}

impl<T: Vacant> OnDemand<T> {
    /// For who only takes something out.
    #[inline]
    pub fn if_present(&mut self) -> Option<&mut T> {
        self.present.as_deref_mut()
    }

    /// Gives its memory back, if it [is vacant](Vacant::is_vacant).
    #[inline]
    pub fn release(&mut self) {
        if self.present.as_deref().is_some_and(T::is_vacant) {
            self.present = None;
        }
    }

    #[cold]
    fn allocate() -> Box<T> {
        Box::default()
    }
}

impl<T: 'static> OnDemand<VecDeque<T>> {
    /// Keeps no room for more, and no memory at all if the queue is empty.
    ///
    /// ```
    /// let mut queue = highwater_record::OnDemand::<std::collections::VecDeque<u8>>::default();
    /// queue.extend(0..100);
    /// queue.truncate(1);
    /// queue.shrink();
    /// assert_eq!((queue.capacity(), queue.pop_front()), (1, Some(0)));
    /// queue.shrink();
    /// assert!(queue.if_present().is_none());
    /// ```
    pub fn shrink(&mut self) {
        self.release();
        if let Some(queue) = self.if_present() {
            queue.shrink_to_fit();
        }
    }
}

impl<T: Vacant> Deref for OnDemand<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.present.as_deref().unwrap_or_else(|| T::vacant())
    }
}

impl<T: Vacant> DerefMut for OnDemand<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.present.get_or_insert_with(Self::allocate)
    }
}
