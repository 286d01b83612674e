//! Keys that hold a duration: a number in the key's own unit, or a text such as `"30d"` or `"1h 30m"`.

use std::fmt::Display;
use std::time::Duration;

use toml_edit::Value;

use super::error::{DurationFault, ValueError};
use super::kinds::{Input, Kind, excerpt, wrong_type};

/// Seconds within limits, both included.
pub(crate) struct Secs<T>(pub T, pub T);

/// Milliseconds within limits, both included.
pub(crate) struct Millis<T>(pub T, pub T);

struct Unit {
    length: Duration,
    name: &'static str,
    examples: &'static str,
}

const SECOND: Unit = Unit { length: Duration::from_secs(1), name: "seconds", examples: r#""45s", "20m" or "30d""# };
const MILLISECOND: Unit =
    Unit { length: Duration::from_millis(1), name: "milliseconds", examples: r#""500ms" or "2s""# };

impl<T: Copy + Display + PartialOrd + TryFrom<u128>> Kind for Secs<T> {
    type Out = T;
    fn read(&self, input: Input<'_>) -> Result<T, ValueError> {
        SECOND.read(input, self.0, self.1)
    }
    fn show(&self, value: &T) -> Option<String> {
        Some(value.to_string())
    }
}

impl<T: Copy + Display + PartialOrd + TryFrom<u128>> Kind for Millis<T> {
    type Out = T;
    fn read(&self, input: Input<'_>) -> Result<T, ValueError> {
        MILLISECOND.read(input, self.0, self.1)
    }
    fn show(&self, value: &T) -> Option<String> {
        Some(value.to_string())
    }
}

/// Seconds as a text that a key accepts, in the largest unit that fits exactly.
pub fn show_secs(secs: u32) -> String {
    let units = [(86_400, "d"), (3600, "h"), (60, "m")];
    let (size, unit) = units.into_iter().find(|(size, _)| secs > 0 && secs.is_multiple_of(*size)).unwrap_or((1, "s"));
    format!("{}{unit}", secs / size)
}

impl Unit {
    fn read<T: Display + PartialOrd + TryFrom<u128>>(&self, input: Input<'_>, min: T, max: T) -> Result<T, ValueError> {
        let Self { name, examples, .. } = self;
        let expected = format!("an integer from {min} to {max} ({name}) or a duration such as {examples}");
        let text = match input {
            Input::Text(text) => text.to_owned(),
            Input::Toml(Value::String(text)) => text.value().clone(),
            Input::Toml(Value::Integer(number)) => number.value().to_string(),
            Input::Toml(other) => return Err(wrong_type(expected, other)),
        };
        let within_limits = |count| T::try_from(count).ok().filter(|value| min <= *value && *value <= max);
        self.count(text.trim())
            .and_then(|count| within_limits(count).ok_or(DurationFault::OutOfRange))
            .map_err(|fault| ValueError::Duration { expected, found: excerpt(&text), fault })
    }

    /// How many of this unit a number, or a text with units, stands for.
    fn count(&self, text: &str) -> Result<u128, DurationFault> {
        if let Ok(count) = text.parse() {
            return Ok(count);
        }
        if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
            return Err(DurationFault::AmbiguousUnit);
        }
        let duration = humantime::parse_duration(&text.to_lowercase()).map_err(DurationFault::Syntax)?;
        if !duration.as_nanos().is_multiple_of(self.length.as_nanos()) {
            return Err(DurationFault::Fraction { unit: self.name });
        }
        Ok(duration.as_nanos() / self.length.as_nanos())
    }
}
