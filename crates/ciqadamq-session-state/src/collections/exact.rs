//! Gives a length to an iterator over nested collections.

/// An iterator whose number of items is known.
pub(crate) struct Exact<I> {
    items: I,
    len: usize,
}

impl<I> Exact<I> {
    pub(crate) fn new(items: I, len: usize) -> Self {
        Self { items, len }
    }
}

impl<I: Iterator> Iterator for Exact<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.len = self.len.saturating_sub(1);
        self.items.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl<I: Iterator> ExactSizeIterator for Exact<I> {}
