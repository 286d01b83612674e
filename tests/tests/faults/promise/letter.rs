//! A chat message. Its payload tells a backend all that it needs.

use std::fmt;

use serde_json::{Value, json};

/// Why no backend can handle a letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flaw {
    Crashing,
    Refused,
    Hanging,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Letter {
    /// A later letter has a higher number.
    pub number: usize,
    /// A userid.
    pub sender: String,
    /// Several userids make a room.
    pub to: Vec<String>,
    pub flaw: Option<Flaw>,
}

impl Flaw {
    pub const ALL: [Self; 3] = [Self::Crashing, Self::Refused, Self::Hanging];
}

impl Letter {
    /// The JSON that the page of the chat example sends. A room's name lists its members.
    pub fn body(&self) -> Value {
        let recipient = if self.is_for_room() { "room" } else { "to" };
        json!({"id": self.number.to_string(), recipient: self.to.join(","), "text": self.to_string()})
    }

    pub fn payload(&self) -> String {
        self.body().to_string()
    }

    /// Reads only the text, because a backend may add fields.
    pub fn parse(payload: &str) -> Option<Self> {
        let body: Value = serde_json::from_str(payload).ok()?;
        let mut words = body["text"].as_str()?.split(' ');
        let number = words.next()?.parse().ok()?;
        let (sender, to) = words.next()?.split_once('>')?;
        let flaw = words.next().and_then(|word| Flaw::ALL.into_iter().find(|flaw| format!("{flaw:?}") == word));
        Some(Self { number, sender: sender.into(), to: to.split(',').map(String::from).collect(), flaw })
    }

    pub fn is_for_room(&self) -> bool {
        self.to.len() > 1
    }

    /// The topic on which a user gets the letter.
    pub fn topic_of(&self, userid: &str) -> String {
        format!("chat/{userid}/{}", if self.is_for_room() { "room" } else { "inbox" })
    }
}

impl fmt::Display for Letter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}>{}", self.number, self.sender, self.to.join(","))?;
        self.flaw.map_or(Ok(()), |flaw| write!(f, " {flaw:?}"))
    }
}
