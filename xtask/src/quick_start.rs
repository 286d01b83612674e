//! The commands of the README's quick start. They are read from the README, where a test also runs them.

/// The README starts the broker with these arguments.
pub const ARGUMENTS: [&str; 2] = ["--config", "configs/chat.toml"];

/// The lines for a broker without a configuration, whose ACL allows only the topic without a userid.
pub fn lines_for_defaults() -> impl Iterator<Item = String> {
    let topics = ["chatsync/u1", "chatsync/+", "chatsync%2F%2B"];
    lines().map(move |line| topics.iter().fold(line.to_owned(), |line, topic| line.replace(topic, "chatsync")))
}

/// The shell lines of the README between the markers, without the fence.
pub fn lines() -> impl Iterator<Item = &'static str> {
    let readme = include_str!("../../README.md");
    let (_, rest) = readme.split_once("<!-- next lines -->").unwrap_or_default();
    let (block, _) = rest.split_once("<!-- end -->").unwrap_or_default();
    block.trim().lines().map(str::trim_end).filter(|line| !line.starts_with("```"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_readme_has_the_lines() {
        assert!(super::lines().any(|line| line.starts_with("TOKEN=")));
        assert!(super::lines().any(|line| line.starts_with("mosquitto_sub")));
        assert!(
            include_str!("../../README.md").contains(&format!("cargo xtask run -- {}", super::ARGUMENTS.join(" ")))
        );
    }

    #[test]
    fn the_lines_for_the_defaults_use_the_plain_topic() {
        let lines: Vec<_> = super::lines_for_defaults().filter(|line| line.contains("chatsync")).collect();
        assert_eq!(lines.len(), 3);
        assert!(lines.iter().all(|line| line.contains("chatsync ") || line.contains("chatsync'")), "{lines:?}");
    }
}
