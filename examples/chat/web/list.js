// Shows a device's texts in the backend's order, and the status of the user's own.

/** @typedef {import("./store.js").StoredText} StoredText */

/** A text that the backend has yet to return comes after all others. */
const LAST = Number.MAX_SAFE_INTEGER;

export class List {
  /** @type {Map<number, { text: StoredText, item: HTMLLIElement }>} The key is the text's `arrival`. */
  rows = new Map();

  /**
   * @param {HTMLOListElement} element
   * @param {string} userid
   */
  constructor(element, userid) {
    this.element = element;
    this.userid = userid;
  }

  /** @param {StoredText[]} texts New or changed ones. */
  show(texts) {
    for (const text of texts) {
      if (text.text === undefined) continue;
      const item = this.rows.get(text.arrival)?.item ?? document.createElement("li");
      fill(item, text, text.from === this.userid);
      this.rows.set(text.arrival, { text, item });
    }
    const rows = [...this.rows.values()].sort((first, second) => compare(first.text, second.text));
    let next = this.element.firstElementChild;
    for (const { item } of rows) {
      if (item === next) next = item.nextElementSibling;
      else this.element.insertBefore(item, next);
    }
    this.element.scrollTop = this.element.scrollHeight;
  }
}

/**
 * Two texts can have the same millisecond. One that no reload has brought is then the newer.
 * @param {StoredText} first
 * @param {StoredText} second
 */
function compare(first, second) {
  return (
    (first.at ?? LAST) - (second.at ?? LAST) ||
    (first.position ?? LAST) - (second.position ?? LAST) ||
    first.arrival - second.arrival
  );
}

/**
 * @param {HTMLLIElement} item
 * @param {StoredText} text
 * @param {boolean} isOwn
 */
function fill(item, text, isOwn) {
  const content = document.createElement("p");
  // Other users wrote this text. With innerHTML, they could run scripts in the page.
  content.textContent = text.room ? `${text.from} in ${text.room}: ${text.text}` : `${text.text}`;
  item.replaceChildren(content);
  if (!isOwn) return;
  const status = statusOf(text);
  const mark = document.createElement("small");
  if (status === "delivered") Object.assign(mark, { textContent: "✓", role: "img", ariaLabel: status, title: status });
  else mark.textContent = status === "refused" ? `refused: ${text.refusal}` : status;
  item.className = `own ${status}`;
  item.append(mark);
}

/**
 * The backend's response can overtake the broker's confirmation.
 * @param {StoredText} text
 */
function statusOf({ refusal, isDelivered, isPending, at }) {
  if (refusal !== undefined) return "refused";
  if (isDelivered) return "delivered";
  return isPending && at === undefined ? "pending" : "sent";
}
