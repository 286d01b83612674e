//! The bytes of a row's numbers, in chunks and in snapshots.
//!
//! A row is a mask of the [`Numbers`] that differ from those of the previous one, and then each difference. The first
//! row differs from zeros. The mask and the differences are variable-length numbers.

use super::row::Numbers;

pub(super) fn write(bytes: &mut Vec<u8>, previous: &Numbers, next: &Numbers) {
    write_to(&mut |byte| bytes.push(byte), previous, next);
}

/// Removes the first row, and lets the second differ from zeros instead.
///
/// That row is written over the two old ones. It always fits, because a sum takes no more bytes than its two parts.
pub(super) fn remove_first(bytes: &mut Vec<u8>) -> Option<Numbers> {
    let mut rest = bytes.as_slice();
    let mut first = Numbers::default();
    read(&mut rest, &mut first)?;
    let mut second = first;
    let has_second = read(&mut rest, &mut second).is_some();
    let old_len = bytes.len() - rest.len();
    let mut new_len = 0;
    if has_second {
        let mut overwrite = |byte| {
            bytes[new_len] = byte;
            new_len += 1;
        };
        write_to(&mut overwrite, &Numbers::default(), &second);
    }
    bytes.drain(new_len..old_len);
    Some(first)
}

/// Changes `numbers` to those of the next row. Returns `None` at the end, and for bytes that are no row.
pub(super) fn read(bytes: &mut &[u8], numbers: &mut Numbers) -> Option<()> {
    let mut mask = take(bytes)?;
    while mask != 0 {
        let number = numbers.0.get_mut(mask.trailing_zeros() as usize)?;
        *number = number.wrapping_add(unzigzag(take(bytes)?));
        mask &= mask - 1;
    }
    Some(())
}

fn write_to(push: &mut impl FnMut(u8), previous: &Numbers, next: &Numbers) {
    let differences = || next.0.iter().zip(&previous.0).map(|(next, previous)| next.wrapping_sub(*previous));
    put(push, differences().rev().fold(0, |mask, difference| mask << 1 | u64::from(difference != 0)));
    differences().filter(|difference| *difference != 0).for_each(|difference| put(push, zigzag(difference)));
}

/// Appends a variable-length number: seven bits in each byte, the lowest first.
fn put(push: &mut impl FnMut(u8), mut value: u64) {
    while value >= 0x80 {
        push(value as u8 | 0x80);
        value >>= 7;
    }
    push(value as u8);
}

fn take(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    let mut shift = 0;
    loop {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7F).checked_shl(shift)?;
        if byte < 0x80 {
            return Some(value);
        }
        shift += 7;
    }
}

/// Moves the sign to the lowest bit, so that a small negative difference is a small number too.
fn zigzag(difference: u64) -> u64 {
    difference << 1 ^ (difference.cast_signed() >> 63).cast_unsigned()
}

fn unzigzag(value: u64) -> u64 {
    value >> 1 ^ (value & 1).wrapping_neg()
}
