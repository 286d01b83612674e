import { backOff } from "./clock.js";
import type { Context } from "./context.js";
import { ClientError } from "./errors.js";
import { EPOCH_TOPIC } from "./gaps.js";
import { FIRST_FAILURE_CODE, type Link, TEMPORARY_CODES } from "./link.js";

/**
 * Subscribes on each link, because the session may be new, or may have missed a retained message. Resolves when that is
 * done, or the link has ended.
 */
export async function subscribe(context: Context, link: Link): Promise<void> {
  await subscribeTo(context, link, context.options.filters);
  // The epoch starts a reload. A message between that reload and the subscriptions would be lost.
  await subscribeTo(context, link, [EPOCH_TOPIC]);
}

async function subscribeTo({ clock, report }: Context, link: Link, filters: string[]): Promise<void> {
  let missing = filters;
  for (let failures = 0; missing.length > 0; failures++) {
    if (failures > 0) await backOff(clock, failures, link.ended);
    const codes = await link.subscribe(missing);
    if (!codes) return;
    const results = missing.map((filter, index) => ({ filter, reasonCode: codes[index] ?? FIRST_FAILURE_CODE }));
    const refusals = results.filter(({ reasonCode }) => reasonCode >= FIRST_FAILURE_CODE);
    for (const { filter, reasonCode } of refusals) {
      report(new ClientError("subscription", `the broker refused the filter ${filter}`, { reasonCode }));
    }
    missing = refusals.filter(({ reasonCode }) => TEMPORARY_CODES.includes(reasonCode)).map(({ filter }) => filter);
  }
}
