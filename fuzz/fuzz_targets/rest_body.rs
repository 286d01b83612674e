//! The body of a REST request.
#![no_main]

// The reader names its tokens by the path `ciqadamq_api::json`.
extern crate self as ciqadamq_api;

#[allow(dead_code)]
#[path = "../../crates/ciqadamq-api/src/json.rs"]
mod json;

#[allow(dead_code)]
#[path = "../../crates/ciqadamq-rest/src"]
mod rest {
    pub mod json;
}

/// As much of the API's error as its reader needs; the real one brings an HTTP server along.
#[allow(dead_code)]
mod error {
    #[derive(Debug)]
    pub(crate) struct ApiError {
        pub(crate) field: Option<String>,
        pub(crate) error: String,
    }

    impl ApiError {
        pub(crate) fn bad_request(error: impl Into<String>) -> Self {
            Self { field: None, error: error.into() }
        }
        pub(crate) fn invalid(field: String, problem: &str) -> Self {
            Self::field(field, problem)
        }
        pub(crate) fn field(field: impl Into<String>, error: impl Into<String>) -> Self {
            Self { field: Some(field.into()), error: error.into() }
        }
    }
}

use libfuzzer_sys::fuzz_target;
use serde_json::Value;

/// A handler asks only for keys that it knows.
const KEYS: [&str; 6] = ["", "a", "b", "username", "userid", "password"];

fuzz_target!(|data: &[u8]| {
    match rest::json::parse_object(data) {
        Ok(mut object) => {
            let reference: Value = serde_json::from_slice(data).expect("accepted, so JSON");
            let fields = reference.as_object().expect("accepted, so an object");
            for (key, value) in KEYS.into_iter().filter_map(|key| Some((key, fields.get(key)?))) {
                match value {
                    Value::String(text) => {
                        assert_eq!(object.string(key).expect("a string").as_deref(), Some(text.as_str()));
                    }
                    Value::Bool(flag) => assert_eq!(object.boolean(key).expect("a boolean"), Some(*flag)),
                    Value::Null => assert!(object.is_null(key) && object.string(key).expect("left out").is_none()),
                    // Of any other type: refused by whoever asks for a string.
                    _ => assert!(object.string(key).is_err()),
                }
            }
            let is_taken = |(key, value): (&String, &Value)| value.is_null() || KEYS.contains(&key.as_str());
            assert_eq!(object.finish().is_ok(), fields.iter().all(is_taken));
        }
        Err(error) => {
            assert!(!error.error.is_empty());
            assert!(error.error.len() < 1024 && error.field.is_none_or(|field| field.len() < 1024));
        }
    }
});
