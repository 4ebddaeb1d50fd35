// The screen of a browser that is not paired. A link only fills in the code, so that opening it uses nothing up.
import { useState } from "preact/hooks";
import { fetchApi } from "../api.js";
import { Field, Form, Groups, html, useWindowEvent } from "../components.js";

const linkedCode = () => new URLSearchParams(location.hash.slice(1)).get("code") ?? "";

async function pair({ code }) {
  const headers = { "X-Pairing-Code": code.replace(/[^0-9a-z]/gi, "") };
  const response = await fetchApi("pair", null, { method: "POST", headers }).catch(() => null);
  if (response?.ok) return location.replace("/");
  const problem = await response?.json().catch(() => null);
  throw new Error(problem?.message ?? "unibus ui is not reachable: check the connection");
}

const Install = ({ code, onSkip }) => html`
  <h2>Add unibus to your Home Screen</h2>
  <p>An iPhone or iPad gets notifications only there.</p>
  <ol>
    <li>Tap Share, then <strong>Add to Home Screen</strong>.</li>
    <li>Open <strong>unibus</strong> from the Home Screen.</li>
    <li>Type your pairing code there.</li>
  </ol>
  ${code && html`<${Groups} groups=${code.split("-")} />`}
  <p><button class="quiet" onClick=${onSkip}>Use this browser, without notifications</button></p>`;

export function Pair() {
  const [code, setCode] = useState(linkedCode);
  const [install, setInstall] = useState(navigator.standalone === false); // defined only on iOS
  useWindowEvent("hashchange", () => setCode(linkedCode()));
  if (install) return html`<div class="pair"><${Install} code=${code} onSkip=${() => setInstall(false)} /></div>`;
  return html`
    <div class="pair">
      <h2>Pair this browser</h2>
      <p>Whoever can unlock this device can then read all your history, and write and approve as you.</p>
      <${Form} key=${code} submit="Pair" action=${pair}>
        <${Field} label="Pairing code" name="code" class="mono" defaultValue=${code} placeholder="XXXX-XXXX-XXXX"
          autocapitalize="characters" required
          hint=${html`From Add a phone under Devices, or from <code>unibus ui pair NAME</code>.`} />
      <//>
    </div>`;
}
