//! Permission regexes. They run on PCRE and match bytes, as in RabbitMQ: another dialect would give other verdicts.

use std::borrow::Cow;
use std::cell::RefCell;

use ahash::AHashMap;
use pcre2::bytes::Regex;

/// The longest regex, in bytes, with its variables filled in.
const REGEX_BYTES_MAX: usize = 8 * 1024;
/// The longest text that is searched. PCRE counts steps for each start position, so this limits the total.
const TEXT_BYTES_MAX: usize = 1024;
/// The limits of one search: its steps, and its backtracking memory in KiB.
const LIMITS: &str = "(*LIMIT_MATCH=10000)(*LIMIT_HEAP=512)";
/// Compiled regexes per thread. A full cache is emptied. Sessions hold none, because each takes over 20 KB.
const CACHED: usize = 64;

/// The regex that allows everything.
pub(crate) const ANYTHING: &str = ".*";

thread_local! {
    static CACHE: RefCell<AHashMap<Box<str>, Option<Pattern>>> = RefCell::default();
}

/// A compiled regex with limits on size, steps and memory.
#[derive(Debug, Clone)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a regex, or says what is wrong with it.
    pub fn new(regex: &str) -> Result<Self, String> {
        if regex.len() > REGEX_BYTES_MAX {
            return Err(format!("the regex is longer than {REGEX_BYTES_MAX} bytes"));
        }
        if regex.contains("(*LIMIT_") {
            return Err("a regex may not set its own limits".into());
        }
        // The offset in PCRE's message would count the prefix.
        Regex::new(&format!("{LIMITS}{}", from_pcre1(regex)))
            .map(Self)
            .map_err(|error| error.to_string().splitn(3, ": ").last().unwrap_or_default().to_owned())
    }

    /// Compiles a regex that must have exactly one capture group.
    pub fn with_one_group(regex: &str) -> Result<Self, String> {
        let pattern = Self::new(regex)?;
        if pattern.0.captures_len() != 2 {
            return Err("the regex needs exactly one capture group, as in ([0-9a-f]{24})".into());
        }
        Ok(pattern)
    }

    /// Whether the regex occurs in `text`. A search that exceeds a limit finds nothing.
    pub fn is_match(&self, text: &str) -> bool {
        text.len() <= TEXT_BYTES_MAX && self.0.is_match(text.as_bytes()).unwrap_or(false)
    }

    /// The first capture group of each match.
    pub fn captures<'a>(&'a self, text: &'a str) -> impl Iterator<Item = &'a str> {
        let groups = self.0.captures_iter(text.as_bytes()).map_while(Result::ok).filter_map(|found| found.get(1));
        groups.filter_map(|group| text.get(group.start()..group.end()))
    }

    /// Replaces each variable, such as `{username}`, by its value as literal text.
    pub fn fill<'a>(regex: &'a str, variables: &[(&str, &str)]) -> Cow<'a, str> {
        let mut filled = Cow::Borrowed(regex);
        if regex.contains('{') {
            // An escaped value cannot contain another variable.
            for (name, value) in variables.iter().filter(|(name, _)| regex.contains(name)) {
                filled = filled.replace(name, &escape(value)).into();
            }
        }
        filled
    }
}

/// Whether a permission regex allows `text`. An empty or invalid regex allows nothing.
pub(crate) fn allows(regex: &str, text: &str) -> bool {
    if regex.is_empty() || regex.len() > REGEX_BYTES_MAX || regex == ANYTHING {
        return regex == ANYTHING;
    }
    // Whether a byte above 127 is a letter depends on Erlang's version, so both ASCII and Latin-1 rules must allow it.
    search_cached(regex, text) && (text.is_ascii() || search_cached(&format!("(*UCP){regex}"), text))
}

fn search_cached(regex: &str, text: &str) -> bool {
    let search = |pattern: &Option<Pattern>| pattern.as_ref().is_some_and(|pattern| pattern.is_match(text));
    CACHE.with_borrow_mut(|cache| {
        if let Some(pattern) = cache.get(regex) {
            return search(pattern);
        }
        if cache.len() >= CACHED {
            cache.clear();
        }
        search(cache.entry(regex.into()).or_insert(Pattern::new(regex).ok()))
    })
}

/// Whether `new` certainly allows all that `old` does. `false` may also mean that this is not known.
pub(crate) fn includes(new: &str, old: &str) -> bool {
    let adds_alternative = new.strip_prefix(old).is_some_and(|rest| rest.starts_with('|'))
        // Quoting, verbs and recursion let one alternative change the meaning of another.
        && ![r"\Q", "(*", "(?R", "(?0", r"\g"].iter().any(|construct| new.contains(construct));
    new == old || old.is_empty() || new == ANYTHING || adds_alternative
}

/// Escapes only what RabbitMQ escapes, because inside `\Q{client_id}\E` a backslash stays.
fn escape(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for c in value.chars() {
        if r"\^$.|?*+()[]{}".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Erlang up to version 27 has PCRE 1, where the hyphen in `[\w-.]` and the braces in `a{,2}` and `a{1, 2}` are plain characters.
fn from_pcre1(regex: &str) -> String {
    let (mut converted, mut rest) = (String::with_capacity(regex.len()), regex);
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '\\' if rest.starts_with(r"\Q") => rest.find(r"\E").unwrap_or(rest.len()),
            '\\' => rest.chars().take(2).map(char::len_utf8).sum(),
            _ => first.len_utf8(),
        };
        let token;
        (token, rest) = rest.split_at(length);
        let after_numbers = || rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',');
        if token == "{" && (rest.starts_with(',') || after_numbers().starts_with([' ', '\t'])) {
            converted.push('\\');
        }
        converted.push_str(token);
        if matches!(token, r"\w" | r"\W" | r"\d" | r"\D" | r"\s" | r"\S") && rest.starts_with('-') {
            converted.push('\\');
        }
    }
    converted
}
