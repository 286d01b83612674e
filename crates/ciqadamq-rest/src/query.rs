//! Strict parsing of a query string, which refuses unknown and repeated parameters.

use salvo::http::Request;

use crate::error::ApiError;

/// Most users or sessions on one page.
pub(crate) const LIMIT_MAX: usize = 1000;

/// The query parameters that were not taken yet, decoded.
#[derive(Debug)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Reads the query of a request.
    pub(crate) fn of(req: &Request) -> Result<Self, ApiError> {
        Self::parse(req.uri().query().unwrap_or_default())
    }

    /// Refuses all parameters but `known`, so that a client never assumes that an ignored one took effect.
    pub(crate) fn only(&self, known: &[&str]) -> Result<(), ApiError> {
        let Some((name, _)) = self.0.iter().find(|(name, _)| !known.contains(&name.as_str())) else { return Ok(()) };
        let shown: String = name.chars().take(64).flat_map(char::escape_debug).collect();
        let those = if known.is_empty() {
            "this request accepts none".to_owned()
        } else {
            format!("valid parameters are {}", known.join(", "))
        };
        let error = format!("unknown parameter `{shown}`; {those}");
        Err(ApiError::field(shown, error))
    }

    fn parse(text: &str) -> Result<Self, ApiError> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name).ok_or_else(|| ApiError::bad_request("the query is not UTF-8"))?;
            if pairs.iter().any(|(earlier, _)| *earlier == name) {
                return Err(ApiError::field(name.clone(), format!("`{name}` appears twice")));
            }
            let value = decode(value).ok_or_else(|| ApiError::field(&name, format!("`{name}` is not UTF-8")))?;
            pairs.push((name, value));
        }
        Ok(Self(pairs))
    }

    /// A parameter, if it is there.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        let at = self.0.iter().position(|(n, _)| n == name)?;
        Some(self.0.swap_remove(at).1)
    }

    /// `limit`, if it is there.
    pub(crate) fn limit(&mut self) -> Result<Option<usize>, ApiError> {
        self.number("limit", LIMIT_MAX)
    }

    /// `true` or `false`, if it is there.
    pub(crate) fn boolean(&mut self, name: &str) -> Result<Option<bool>, ApiError> {
        let parsed = self.take(name).map(|text| text.parse()).transpose();
        parsed.map_err(|_| ApiError::invalid(name.into(), "must be true or false"))
    }

    /// A number from 1 to `max`, if it is there.
    pub(crate) fn number(&mut self, name: &str, max: usize) -> Result<Option<usize>, ApiError> {
        let Some(text) = self.take(name) else { return Ok(None) };
        match text.parse::<usize>() {
            Ok(number) if (1..=max).contains(&number) && text.bytes().all(|b| b.is_ascii_digit()) => Ok(Some(number)),
            _ => Err(ApiError::invalid(name.into(), &format!("must be a number from 1 to {max}"))),
        }
    }
}

fn decode(text: &str) -> Option<String> {
    // `+` is a space in a query, as HTML forms and most clients have it; a plus sign is `%2B`.
    let spaced = text.replace('+', " ");
    percent_encoding::percent_decode_str(&spaced).decode_utf8().ok().map(Into::into)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn parameters_are_decoded_once() {
        let mut query = Query::parse("after=a%2Bb%2525&userid=u1&&limit=7").unwrap();
        assert_eq!(query.take("after").unwrap(), "a+b%25");
        assert_eq!(query.take("userid").unwrap(), "u1");
        assert_eq!(query.limit().unwrap(), Some(7));
        assert_eq!(query.limit().unwrap(), None);
    }

    #[test]
    fn repeated_or_malformed_parameters_are_refused() {
        for bad in ["limit=1&limit=1", "after=%ff", "%ff=1"] {
            assert!(Query::parse(bad).is_err(), "{bad}");
        }
        for unknown in ["limt=5", "userid", "limit=1&dry_run=true"] {
            assert!(Query::parse(unknown).unwrap().only(&["limit", "after"]).is_err(), "{unknown}");
        }
        Query::parse("limit=1").unwrap().only(&["limit", "after"]).unwrap();
        for bad in ["0", "1001", "-1", "+1", "", "1.5", "x", "99999999999999999999"] {
            assert!(Query::parse(&format!("limit={bad}")).unwrap().limit().is_err(), "{bad}");
        }
    }
}
