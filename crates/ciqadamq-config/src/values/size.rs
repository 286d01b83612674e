//! Reads and shows numbers of bytes.

use toml_edit::Value;

use super::error::ValueError;
use super::kinds::{Input, Int, Kind};

/// Bytes: an integer, or a string with a unit (`"512KB"`, `"1MB"`; 1 KB = 1024 bytes).
pub struct Size(pub u32, pub u32);

impl Kind for Size {
    type Out = u32;
    fn read(&self, input: Input<'_>) -> Result<u32, ValueError> {
        let Self(min, max) = *self;
        let wanted = format!("a size from {} to {}, such as \"1MB\"", show_size(min), show_size(max));
        let bytes = match input {
            Input::Toml(Value::Integer(i)) => u64::try_from(*i.value()).ok(),
            other => parse_size(other.text(&wanted)?),
        };
        bytes
            .and_then(|n| u32::try_from(n).ok())
            .filter(|n| (min..=max).contains(n))
            .ok_or(ValueError::Malformed { expected: wanted })
    }
    fn show(&self, value: &u32) -> Option<String> {
        Some(format!("\"{}\"", show_size(*value)))
    }
}

/// A [`Size`] that may exceed 4 GiB. It is shown as an integer, which programs that read the output expect.
pub(crate) struct LargeSize(pub u64, pub u64);

impl Kind for LargeSize {
    type Out = u64;
    fn read(&self, input: Input<'_>) -> Result<u64, ValueError> {
        let Self(min, max) = *self;
        let with_unit = || parse_size(input.text("a size").ok()?).filter(|bytes| (min..=max).contains(bytes));
        let wanted = format!("an integer from {min} to {max} (bytes) or a size such as \"10GB\"");
        Int(min, max).read(input).ok().or_else(with_unit).ok_or(ValueError::Malformed { expected: wanted })
    }
    fn show(&self, value: &u64) -> Option<String> {
        Some(value.to_string())
    }
}

/// The memory or the disk space of a node, with its least value.
pub(crate) struct NodeSize(pub u64);

impl Kind for NodeSize {
    type Out = u64;
    fn read(&self, input: Input<'_>) -> Result<u64, ValueError> {
        let expected = format!("a size of at least {}, such as \"4GB\"", show_large_size(self.0));
        LargeSize(self.0, i64::MAX as u64).read(input).map_err(|_| ValueError::Malformed { expected })
    }
    fn show(&self, value: &u64) -> Option<String> {
        Some(format!("\"{}\"", show_large_size(*value)))
    }
}

/// Reads a number of bytes, which may have a unit, as in `10GB`, `1.5 GiB` or `4Gi`. All units are powers of 1,024.
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let factor: u64 = match unit.trim().to_ascii_uppercase().as_str() {
        "" | "B" => return number.parse().ok(),
        "K" | "KB" | "KI" | "KIB" => 1 << 10,
        "M" | "MB" | "MI" | "MIB" => 1 << 20,
        "G" | "GB" | "GI" | "GIB" => 1 << 30,
        "T" | "TB" | "TI" | "TIB" => 1 << 40,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let part = u128::from(fraction.parse::<u64>().ok()?) * u128::from(factor) / divisor;
    whole.parse::<u64>().ok()?.checked_mul(factor)?.checked_add(part.try_into().ok()?)
}

/// Formats a size exactly, in the largest unit up to GB that divides it.
pub fn show_large_size(bytes: u64) -> String {
    if bytes > 0 && bytes.is_multiple_of(1 << 30) { format!("{}GB", bytes >> 30) } else { show_size(bytes) }
}

fn show_size(bytes: impl Into<u64>) -> String {
    match bytes.into() {
        n if n >= 1 << 20 && n % (1 << 20) == 0 => format!("{}MB", n >> 20),
        n if n >= 1 << 10 && n % (1 << 10) == 0 => format!("{}KB", n >> 10),
        n => format!("{n}B"),
    }
}
