// The groups of shared subscriptions, their declarations, and the backlog of one.

import { call, canWrite, orMissing } from "./api.js";
import {
  badge,
  box,
  button,
  card,
  code,
  duration,
  facts,
  fill,
  go,
  heading,
  hint,
  link,
  notice,
  number,
  table,
} from "./dom.js";
import { confirmed, dialog, input } from "./forms.js";
import { laneList, loadLanes } from "./lanes.js";
import { live, PAGE_SIZE, pager } from "./live.js";
import { consumerList, GROUP, loadQueue, lossList, queue } from "./queue.js";
import {
  backendCard,
  failedList,
  loadFailed,
  readWork,
  workBadge,
  workCard,
  workFields,
  workWarnings,
} from "./work.js";

const PURPOSE =
  "A declared group keeps its messages until you delete it, also without members. Only trusted logins can join it.";

/** @type {Page} */
export const groups = (params, signal) => [
  heading("Shared groups", canWrite() && button("Declare group", () => declare(), "primary")),
  card(
    "Groups",
    hint("The backlog is the messages that no member has taken yet."),
    live(
      signal,
      () => call("GET groups", { query: { after: params.after, limit: PAGE_SIZE } }),
      ({ groups, next }) => [
        table(groups, "No group is declared, and no client has a $share subscription.", {
          Filter: ({ filter }) => code(filter),
          Group: ({ name, filter }) => link(name, "groups/show", { group: `${name}/${filter}` }),
          Declared: ({ declaration }) => status(declaration),
          "Work queue": ({ work }) => workBadge(work),
          Members: ({ online, members }) => badge(`${online} of ${members} online`, online ? "good" : "bad"),
          Backlog: ({ backlog }) => number(backlog),
        }),
        pager("groups", params, next),
      ],
    ),
  ),
];

/** @type {Page} */
export const group = (params, signal) => {
  const { group = "", after } = params;
  async function load() {
    const [use, page] = await Promise.all([call("GET groups/{}", { name: group }), loadQueue(group, after, GROUP)]);
    const [failed, lanes] = await Promise.all([loadFailed(params, use.work), use.work && loadLanes(params)]);
    return { use, page, failed, lanes };
  }
  return [
    heading(group),
    live(
      signal,
      () => load().catch(orMissing),
      (found) => {
        if (!found) return [endedCard(group)];
        const { use, page, failed, lanes } = found;
        return [
          declarationCard(group, use),
          use.http && backendCard(use.http),
          use.work && workCard(use.work),
          ...failed.map((list) => failedList(params, list)),
          lanes && laneList(params, lanes),
          box("columns", consumerList("Members", use), lossList(use)),
          queue(group, after, page, GROUP),
        ];
      },
    ),
  ];
};

/**
 * Warns of the groups that would end with some sessions. A failure shows nothing, and does not delay the change.
 * @param {string} owner A username, or a user id for the second route.
 * @param {"GET users/{}/groups" | "GET userids/{}/groups"} route
 */
export function endingGroups(owner, route = "GET users/{}/groups") {
  const element = box("stack");
  const warning = (/** @type {Schemas["Group"]} */ { name, filter, backlog }) =>
    notice(
      `The group ${name}/${filter} ends with these sessions, and loses its waiting messages (${number(backlog)}). ` +
        "To keep it, declare it first.",
      "bad",
    );
  call(route, { name: owner }).then(
    ({ groups }) => fill(element, groups.map(warning)),
    () => element.remove(),
  );
  return element;
}

/** @param {Schemas["GroupDeclaration"]} [declaration] */
function status(declaration) {
  if (!declaration) return badge("no");
  if (declaration.closed) return badge("closed", "bad");
  return declaration.durable ? badge("yes", "good") : badge("not durable");
}

/**
 * @param {string} group
 * @param {Schemas["QueueUse"]} use
 */
function declarationCard(group, { declaration, work }) {
  // Only its configuration declares the group of a bridge, whose name has a "+".
  const isBridge = /^[^/]*\+/.test(group);
  const loss = "Its messages are discarded. Its members lose their subscriptions, and are disconnected.";
  const remove = confirmed("Delete group", `Delete ${group}?`, loss, () =>
    call("DELETE groups/{}", { name: group }).then(() => go("groups")),
  );
  const edit = button(declaration ? "Edit" : "Declare", () => declare(group, declaration, work));
  return card(
    "Declaration",
    facts({
      Declared: status(declaration),
      ...(declaration && {
        Length: declaration.messages_max ? number(declaration.messages_max) : "no limit",
        Age: declaration.age_max_secs ? duration(declaration.age_max_secs) : "no limit",
      }),
    }),
    !declaration && hint(PURPOSE),
    canWrite() && box("actions", !isBridge && edit, remove),
  );
}

/** @param {string} group */
function endedCard(group) {
  const effect = "Later messages on its filter no longer count as lost.";
  const clear = confirmed("Clear its reports", `Clear the reports of ${group}?`, effect, async () => {
    // A worker may have created the group again, and the same request would then delete its messages.
    if (await call("GET groups/{}", { name: group }).catch(orMissing)) {
      throw new Error("The group exists again, so it has no reports to clear.");
    }
    await call("DELETE groups/{}", { name: group }).catch(orMissing);
    go("groups");
  });
  const again = button("Declare", () => declare(group));
  return card(
    "No such group",
    hint("The group has ended, or has never existed."),
    hint(PURPOSE),
    canWrite() && box("actions", again, clear),
  );
}

/**
 * @param {string} [group] Without it, the form asks for the name.
 * @param {Schemas["GroupDeclaration"]} [declaration]
 * @param {Schemas["WorkQueue"]} [work]
 */
function declare(group, declaration, work) {
  /** @type {(label: string, name: "messages_max" | "age_max_secs") => HTMLElement} */
  const limit = (label, name) => input(label, name, String(declaration?.[name] ?? ""), { type: "number", min: "1" });
  const fields = [
    hint(PURPOSE),
    !group && input("Group, as NAME/FILTER", "group", "", { required: true, placeholder: "workers/chatsync/+" }),
    limit("Drop the oldest messages beyond this number (optional)", "messages_max"),
    limit("Drop a message after this many seconds (optional)", "age_max_secs"),
    workFields(work),
  ];
  let warnedOf = "";
  dialog(group ? `Declare ${group}` : "Declare a group", fields, "Declare", async (values) => {
    const name = group ?? values.group ?? "";
    const optional = (/** @type {string | undefined} */ text) => (text ? Number(text) : undefined);
    const body = {
      messages_max: optional(values.messages_max),
      age_max_secs: optional(values.age_max_secs),
      work: readWork(values, work),
    };
    const request = JSON.stringify([name, body]);
    const losses = request === warnedOf ? [] : await lossesBy(name, body, work);
    if (losses.length > 0) {
      warnedOf = request;
      throw new Error(`${losses.join(" ")} To go ahead, press Declare again.`);
    }
    await call("PUT groups/{}", { name, body });
    go("groups/show", { group: name });
  });
}

/**
 * What a new declaration would do to a group and its waiting messages, as sentences.
 * @param {string} name
 * @param {{ messages_max?: number, age_max_secs?: number, work?: Schemas["DeclareWork"] }} wanted
 * @param {Schemas["WorkQueue"]} [shown] The settings with which the form opened.
 */
async function lossesBy(name, wanted, shown) {
  const { messages_max = Infinity, age_max_secs = Infinity } = wanted;
  const found = await Promise.all([
    call("GET groups/{}", { name }),
    call("GET groups/{}/messages", { name, query: { limit: "1" } }),
  ]).catch(orMissing);
  if (!found) return [];
  const [{ declaration, work }, { total }] = found;
  const kept = Math.min(total, messages_max);
  const losses = workWarnings(wanted.work, work, shown);
  if (kept < total) {
    losses.push(`This length deletes the oldest ${number(total - kept)} of the ${number(total)} waiting messages.`);
  }
  if (kept > 0 && age_max_secs < (declaration?.age_max_secs ?? Infinity)) {
    losses.push(
      `In ${duration(age_max_secs)}, this age deletes the waiting messages that no member has taken (now ${number(kept)}).`,
    );
  }
  return losses;
}
