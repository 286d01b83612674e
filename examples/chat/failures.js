// A failure is temporary unless it is known to be permanent. Only a permanent one lets a worker drop a message.

/** The message itself is at fault, so each further attempt would fail too. */
class PermanentError extends Error {}

/**
 * Parses a payload. A user can send any bytes, and JSON such as `null` too.
 * @param {string} text
 */
function parseObject(text) {
  let value;
  try {
    value = JSON.parse(text);
  } catch {
    throw new PermanentError("the payload is not JSON");
  }
  if (typeof value !== "object" || value === null) throw new PermanentError("the payload is not a JSON object");
  return value;
}

module.exports = { PermanentError, parseObject };
