// The controls of a list that is shown a page at a time.
import { html } from "./components.js";

/** `first` is the number of items before this page, and `onPage` gets that number for the chosen page. */
export function Pages({ label, first, size, total, onPage }) {
  if (total <= size) return null;
  const end = Math.min(first + size, total);
  function turn(event, step) {
    onPage(first + step);
    event.target.closest(".page").scrollTo(0, 0);
  }
  return html`
    <div class="row">
      <small class="grow">${label} ${(first + 1).toLocaleString()} to ${end.toLocaleString()} of ${total.toLocaleString()}</small>
      <button class="quiet" disabled=${first === 0} onClick=${(event) => turn(event, -size)}>Previous</button>
      <button class="quiet" disabled=${end === total} onClick=${(event) => turn(event, size)}>Next</button>
    </div>`;
}
