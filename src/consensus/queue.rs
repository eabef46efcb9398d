//! A queue that stores its items in blocks, so that growing never requires copying the whole queue.

use std::collections::VecDeque;

/// The maximum number of items in a block.
const BLOCK_LEN: usize = 1_024;

/// A double-ended queue.
#[derive(Clone, Debug)]
pub(super) struct Queue<T> {
    /// The blocks, none of which is empty. All except the first and the last contain [`BLOCK_LEN`] items.
    blocks: VecDeque<VecDeque<T>>,
    /// The number of items already removed from the front of the first block.
    front_offset: usize,
    len: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue { blocks: VecDeque::new(), front_offset: 0, len: 0 }
    }
}

impl<T> Queue<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The block that contains the item at position `at`, and the item's position in that block.
    fn locate(&self, at: usize) -> (usize, usize) {
        let position = self.front_offset + at;
        match position / BLOCK_LEN {
            0 => (0, at),
            block => (block, position % BLOCK_LEN),
        }
    }

    pub(super) fn get(&self, index: usize) -> Option<&T> {
        let (block, at) = self.locate(index);
        self.blocks.get(block)?.get(at)
    }

    pub(super) fn last(&self) -> Option<&T> {
        self.blocks.back()?.back()
    }

    /// The items from position `start` on.
    pub(super) fn iter_from(&self, start: usize) -> impl ExactSizeIterator<Item = &T> + DoubleEndedIterator {
        (start.min(self.len)..self.len).map(|at| {
            let (block, at) = self.locate(at);
            &self.blocks[block][at]
        })
    }

    /// Finds the first position where `is_before` is `false`, by binary search. Works like `slice::partition_point`.
    pub(super) fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let (mut start, mut end) = (0, self.len);
        while start < end {
            let middle = start.midpoint(end);
            match self.get(middle).is_some_and(&is_before) {
                true => start = middle + 1,
                false => end = middle,
            }
        }
        start
    }

    pub(super) fn push_back(&mut self, item: T) {
        if (self.front_offset + self.len).is_multiple_of(BLOCK_LEN) {
            self.blocks.push_back(VecDeque::new());
        }
        let block = self.blocks.back_mut().expect("the last block has room");
        block.push_back(item);
        self.len += 1;
    }

    pub(super) fn pop_back(&mut self) -> Option<T> {
        let block = self.blocks.back_mut()?;
        let item = block.pop_back();
        if block.is_empty() {
            self.blocks.pop_back();
        }
        self.len -= 1;
        self.reset_if_empty();
        item
    }

    pub(super) fn pop_front(&mut self) -> Option<T> {
        let block = self.blocks.front_mut()?;
        let item = block.pop_front();
        self.front_offset += 1;
        if block.is_empty() {
            self.blocks.pop_front();
            self.front_offset = 0;
        }
        self.len -= 1;
        item
    }

    fn reset_if_empty(&mut self) {
        if self.blocks.is_empty() {
            self.front_offset = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Runs the same steps on this queue and on a `VecDeque`, and compares their contents.
    fn compare(steps: &[(u8, usize)]) {
        let mut queue = Queue::default();
        let mut plain = VecDeque::new();
        for (number, &(kind, count)) in steps.iter().enumerate() {
            for _ in 0..count {
                match kind {
                    0 => assert_eq!(queue.pop_front(), plain.pop_front()),
                    1 => assert_eq!(queue.pop_back(), plain.pop_back()),
                    _ => {
                        queue.push_back(number);
                        plain.push_back(number);
                    }
                }
            }
            assert_eq!(queue.len(), plain.len());
            assert!(queue.iter_from(0).eq(plain.iter()));
            assert!(queue.iter_from(0).rev().eq(plain.iter().rev()));
            for at in [0, 1, count, plain.len() / 2, plain.len()] {
                assert_eq!(queue.get(at), plain.get(at));
                assert!(queue.iter_from(at).eq(plain.iter().skip(at)));
            }
            assert_eq!(queue.last(), plain.back());
            let half = number / 2;
            let is_before = |item: &usize| *item <= half;
            let point = plain.partition_point(is_before);
            assert_eq!(queue.partition_point(is_before), point);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_holds_what_a_plain_queue_holds(steps in prop::collection::vec((0..5u8, 0..2_500usize), 1..20)) {
            compare(&steps);
        }
    }

    #[test]
    fn blocks_that_are_just_full_or_just_empty_are_no_exception() {
        compare(&[(2, BLOCK_LEN), (0, BLOCK_LEN - 1), (2, 1), (0, 1), (0, 1), (2, 3)]);
        compare(&[(2, 3), (0, 2), (1, 1), (2, BLOCK_LEN), (1, 1), (2, 2), (0, BLOCK_LEN)]);
    }
}
