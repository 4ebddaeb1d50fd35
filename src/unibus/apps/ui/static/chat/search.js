// The search panel.
import { useEffect, useState } from "preact/hooks";
import { Empty, ErrorText, html, Loading } from "../components.js";
import { plural } from "../format.js";
import { Message } from "./message.js";

function Results({ state, room, store, query, onReveal }) {
  const [found, setFound] = useState({ ids: [], searched: 0, next: null });
  const [pending, setPending] = useState({ before: null });
  const [error, setError] = useState();

  useEffect(() => {
    if (!pending) return;
    const controller = new AbortController();
    async function search() {
      try {
        const { ids, searched, next } = await store.search(query, pending.before, controller.signal);
        setFound({ ids: [...found.ids, ...ids], searched: found.searched + searched, next });
        setError(null);
      } catch (failure) {
        setError(failure);
      }
      setPending(null);
    }
    search();
    return () => controller.abort();
  }, [pending]);

  const messages = found.ids.flatMap((id) => store.get(id) ?? []);
  const resume = () => setPending({ before: found.next });
  return html`
    <p role="status"><small>${plural(messages.length, "result")} in ${plural(found.searched, "message")}</small></p>
    ${messages.map(
      (message) => html`
      <div class="card result" key=${message.id}>
        <${Message} room=${room.id} store=${store} message=${message} transfers=${state.transfers} onReveal=${onReveal} dated />
        <button class="quiet" onClick=${() => onReveal(message)}>Show in room</button>
      </div>`,
    )}
    <${ErrorText} error=${error} />
    ${pending && html`<${Loading} />`}
    ${
      !pending &&
      (error || found.next) &&
      html`<button class="quiet older" onClick=${resume}>${error ? "Try again" : "Search older messages"}</button>`
    }`;
}

export function Search(props) {
  const [query, setQuery] = useState("");
  return html`
    <input aria-label="Search for" autocomplete="off" placeholder="Type and press Enter"
      onKeyDown=${(event) => event.key === "Enter" && setQuery(event.target.value.trim())} />
    ${
      query
        ? html`<${Results} key="${props.room.timeline} ${query}" query=${query} ...${props} />`
        : html`<${Empty} icon="search" title="Search this room"><p>Search runs on your computer. The server never sees your words.</p><//>`
    }`;
}
