//! Logouts, bans and questions to the ACL.

use serde_json::{Value, json};

use crate::Rest;

impl Rest {
    /// Logs a userid out, and returns the time of the logout in Unix seconds.
    #[track_caller]
    pub fn log_out(&self, userid: &str) -> u64 {
        let response = self.call("POST", &format!("/api/v1/userids/{userid}/logout"), None);
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()["logged_out_at"].as_u64().unwrap() / 1000
    }

    /// Bans a userid or lifts its ban, and returns the time of its latest logout in Unix seconds.
    #[track_caller]
    pub fn set_banned(&self, userid: &str, is_banned: bool) -> u64 {
        let response = self.patch(&format!("/api/v1/userids/{userid}"), &json!({"disabled": is_banned}));
        assert_eq!((response.status, &response.json()["disabled"]), (200, &json!(is_banned)), "{}", response.text());
        response.json()["logged_out_at"].as_u64().unwrap() / 1000
    }

    /// The ACL's verdict on a user's subscription to this Topic Filter.
    pub fn check_acl(&self, username: &str, filter: &str) -> Value {
        self.post("/api/v1/acl/check", &json!({"username": username, "action": "subscribe", "topic": filter})).json()
    }
}
