// Starting a direct message, and what is left once the other user has gone.
import { useState } from "preact/hooks";
import { post, useResource } from "../common/api.js";
import { html, Loaded, openDialog, Select, showFailure } from "../common/components.js";
import { HostNotice, userLabel } from "../common/hosts.js";

/** The list arrives after the dialog has placed the focus. */
const focusList = (element) => element?.querySelector("select").focus();

function PersonField() {
  const resource = useResource("users");
  const [chosen, setChosen] = useState();
  function choices(users) {
    const others = users.filter((user) => !user.me && !user.gateway && !user.revoked && user.role !== "backup");
    if (!others.length) return html`<p>Nobody else is on the bus yet. An admin can invite more people.</p>`;
    const options = Object.fromEntries(others.map((user) => [user.handle, userLabel(user)]));
    return html`
      <div ref=${focusList}><${Select} label="Person" name="handle" options=${options} initial=${chosen} onChange=${(event) => setChosen(event.target.value)} /></div>
      <${HostNotice} user=${others.find((user) => user.handle === chosen) ?? others[0]} reads="this conversation" />
      <p><small>Nobody else can ever join. They may have to accept before they can read your messages.</small></p>`;
  }
  return html`<${Loaded} resource=${resource}>${choices}<//>`;
}

async function openDirectRoom(handle) {
  location.hash = `/${await post("direct", { handle })}`;
}

export const startDirectMessage = () =>
  openDialog({
    title: "New direct message",
    submit: "Open",
    body: html`<${PersonField} />`,
    async action({ handle }) {
      if (!handle) throw new Error("choose a person first");
      await openDirectRoom(handle);
    },
  });

/** Takes the composer's place in a direct room whose other user is gone. */
export function Abandoned({ state, handle }) {
  const other = useResource("users", state.directory).data?.find((user) => user.handle === handle);
  if (other?.revoked) return `An admin has revoked ${handle}, who can no longer get messages.`;
  return html`
    <span>${handle} is no longer in this conversation, and would not get your messages.</span>
    ${other && html`<button class="quiet" onClick=${() => openDirectRoom(handle).catch(showFailure)}>Start a new one</button>`}`;
}
