// Shows a card with the texts of each person whom the user talks to.

import { call, hasStatus } from "./backend.js";
import { find } from "./card.js";
import { showProblem } from "./forms.js";
import { List } from "./list.js";

/** @typedef {import("./store.js").StoredText} StoredText */

export class Conversations {
  /** @type {Map<string, { list: List, input: HTMLInputElement }>} The key is the other person's userid. */
  cards = new Map();
  /** @type {Set<string>} */
  erased = new Set();
  shown = Promise.resolve();

  /**
   * @param {import("./backend.js").Login} login
   * @param {(to: string, text: string) => Promise<unknown>} send
   */
  constructor(login, send) {
    this.login = login;
    this.send = send;
  }

  /** @param {string} name */
  async open(name) {
    this.cardOf(await this.findPerson({ name })).input.focus();
  }

  /**
   * Keeps the order of its calls. Otherwise a text that waits for its partner's name could overwrite its own tick.
   * @param {StoredText[]} texts New or changed ones.
   */
  show(texts) {
    const showNow = () => this.showNow(texts);
    this.shown = this.shown.then(showNow, showNow);
    return this.shown;
  }

  /** @param {StoredText[]} texts */
  async showNow(texts) {
    for (const userid of new Set(texts.map((text) => this.partnerOf(text)))) {
      // A tick that comes before its text has no recipient yet.
      if (userid === undefined || this.erased.has(userid)) continue;
      try {
        const card = this.cards.get(userid) ?? this.cardOf(await this.findPerson({ userid }));
        card.list.show(texts.filter((text) => this.partnerOf(text) === userid));
      } catch (error) {
        if (!hasStatus(error, 404)) throw error;
        this.erased.add(userid);
      }
    }
  }

  /** @param {StoredText} text */
  partnerOf({ from, to }) {
    return from === this.login.userid ? to : from;
  }

  /**
   * @param {{ name: string } | { userid: string }} query
   * @returns {Promise<import("./backend.js").Person>}
   */
  findPerson(query) {
    return call("GET", `person?${new URLSearchParams(query)}`, { login: this.login });
  }

  /** @param {import("./backend.js").Person} person */
  cardOf({ userid, name }) {
    const known = this.cards.get(userid);
    if (known) return known;
    const section = /** @type {HTMLElement} */ (find(document, "template").content.children[0].cloneNode(true));
    section.ariaLabel = name;
    find(section, "h2").textContent = name;
    const input = find(section, "input");
    find(section, "form").onsubmit = (event) => {
      event.preventDefault();
      const text = input.value;
      input.value = "";
      this.send(userid, text).catch((error) => {
        // The text is not in the outbox, so the user gets it back.
        input.value ||= text;
        showProblem(error);
      });
    };
    find(document, "main").append(section);
    const card = { list: new List(find(section, "ol"), this.login.userid), input };
    this.cards.set(userid, card);
    return card;
  }
}
