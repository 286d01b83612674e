// Runs the visitor's actions, and shows why one has failed.

/** @param {string} id */
export function element(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/** @param {unknown} problem */
export function showProblem(problem) {
  element("problem").textContent = problem instanceof Error ? problem.message : String(problem);
}

/**
 * The form keeps its content if the action fails. It ignores a second click while the action runs.
 * @param {Element | null} target
 * @param {(fields: Record<string, string>) => Promise<unknown>} action The fields include the pressed button.
 */
export function onSubmit(target, action) {
  const form = /** @type {HTMLFormElement} */ (target);
  let isBusy = false;
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (isBusy) return;
    isBusy = true;
    showProblem("");
    try {
      await action(/** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form, event.submitter))));
      form.reset();
    } catch (error) {
      showProblem(error);
    } finally {
      isBusy = false;
    }
  };
}
