// What other screens say about devices: a notice for a new one, and a mark on the messages of a revoked one.
import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { post, useResource } from "../common/api.js";
import { html, Icon, showFailure } from "../common/components.js";
import { formatDateTime } from "../common/format.js";

const RevokedDevices = createContext({});

const describeAddition = ({ name, recovery }) =>
  recovery ? "A recovery code was created for your user" : `The device ${name} was added to your user`;

function adviceFor({ recovery, revoked_at }) {
  if (recovery) return "If that was not you, someone can take over your user: tell an admin now.";
  if (revoked_at) return "It has since been revoked, but could read all your rooms until then.";
  return "It can read all your rooms. If that was not you, revoke it and the device that added it.";
}

export const DeviceNotice = ({ device }) => html`
  <div class="banner warn" role="alert">
    <${Icon} icon=${device.recovery ? "key-round" : "laptop"} />
    <div class="grow">
      <strong>${describeAddition(device)}</strong>
      <p>By ${device.added_by}, ${formatDateTime(device.added_at)}. ${adviceFor(device)} <a href="#/devices">Show devices</a></p>
    </div>
    <button class="quiet" onClick=${() => post("devices/confirm", { id: device.id }).catch(showFailure)}>That was me</button>
  </div>`;

/** Messages are cached, and their device can be revoked later, so they cannot carry this themselves. */
export function RevokedDevicesProvider({ state, children }) {
  const { data } = useResource("devices/revoked", `${state.directory} ${state.stopped}`);
  return html`<${RevokedDevices.Provider} value=${data}>${children}<//>`;
}

export const RevokedDevice = ({ name }) => html`
  <small class="revoked-device" title="This was sent before the device was revoked. If it was stolen, the thief may have written this.">
    from ${name}, since revoked
  </small>`;

/** Return the name of the device with this id if it has been revoked. */
export const useRevokedDevice = (id) => useContext(RevokedDevices)?.[id];
