// The directory: users, fingerprints and invites.

import { SenderAvatar } from "../chat/sender.js";
import { administrator, hosting, paired, post, useResource } from "../common/api.js";
import {
  Action,
  Badge,
  Command,
  confirmDanger,
  Empty,
  ErrorText,
  Field,
  Groups,
  Header,
  html,
  Icon,
  Loaded,
  NameField,
  openDialog,
  SecurityDetails,
  Select,
  Table,
} from "../common/components.js";
import { capitalize, formatDateTime, toName } from "../common/format.js";
import { HostBadge, HostNotice, hostNames, listHosts } from "../common/hosts.js";
import { postWithRecoveryCode } from "../devices/recovery-code.js";
import { lockUser } from "../devices/revoking.js";
import { Review } from "./review.js";

const INVITES_INTERVAL_MS = 5000; // opening a link does not change the directory
const ROLES = { member: "Member", admin: "Admin: can invite and revoke people" };
const INVITE_ROLES = { ...ROLES, backup: "Backup: can only back up the bus" };

const compareFingerprint = (user) =>
  openDialog({
    title: user.me ? "Your fingerprint" : `Fingerprint of ${user.handle}`,
    submit: !user.me && administrator && (user.verified ? "Mark as not verified" : "They match"),
    body: html`
    <p>${
      user.me
        ? "Read these numbers to others, in person or on a call, so that they can verify you."
        : `Ask ${user.handle} to read you their fingerprint, in person or on a call. If it differs, share nothing and tell an admin.`
    }</p>
    <${Groups} groups=${user.fingerprint.split(" ")} />
    <p>Devices: <strong>${user.devices.join(", ") || "none"}</strong></p>
    <p>Each can read ${user.me ? "your messages, so check that you own" : `the messages of ${user.handle}, so ask whether they own`} them all.</p>
    ${user.hosts.length > 0 && html`<p>Keys held by: <strong>${hostNames(...user.hosts)}</strong></p>`}
    <${HostNotice} user=${user} reads="all their rooms" />`,
    action: () => post("preferences/set_verified", { fingerprint: user.fingerprint, verified: !user.verified }),
  });

export const Fingerprints = ({ users }) =>
  users.map(
    (user) =>
      html`<${Action} key=${user.user} icon="shield-check" onClick=${() => compareFingerprint(user)}>Fingerprint of ${user.handle}<//>`,
  );

const setRole = (user) =>
  openDialog({
    title: `Change the role of ${user.handle}`,
    submit: "Save",
    body: html`<${Select} label="Role" name="role" options=${ROLES} initial=${user.role} />`,
    action: ({ role }) => postWithRecoveryCode("directory/set_role", { handle: user.user, role }),
  });

function showRevocation(revocation) {
  const { handle } = revocation;
  openDialog({
    title: `${handle} is revoked`,
    body: html`
    <${Review} revocation=${revocation} readOnly="needs a new key: ask a member who can write to rotate it." />
    <p>Other rooms get a new key with their next message. To do it now, or to retry, their members can run <code>unibus user revoke ${handle}</code>.</p>`,
  });
}

const revoke = (user) =>
  openDialog({
    title: `Revoke ${user.handle}?`,
    submit: "Revoke",
    danger: true,
    body: html`
    <p>They are disconnected at once and lose access to every room. This cannot be undone.</p>
    <${Field} label="Type “${user.handle}” to confirm" name="handle" required />`,
    async action({ handle }) {
      if (toName(handle) !== user.handle) throw new Error(`the handle does not match: type “${user.handle}”`);
      showRevocation(await postWithRecoveryCode("directory/revoke_user", { handle: user.user }));
    },
  });

const inviteText = (token) => `You are invited to unibus, our encrypted chat.
1. Install Python 3.15 and pipx. In the source folder that I send you, run: pipx install --python python3.15 .
2. Run: unibus ui
3. Paste this line as your invite:
unibus join ${token}`;

const LocalAddress = ({ url, children }) =>
  url && html`<p class="notice warn"><span class="address">${url}</span> works only on this machine. ${children}</p>`;

const InviteText = ({ token, local_url, rooms }) => html`
  <p>Send this privately: anyone who has it can join. It works once, and is not shown again.</p>
  <${LocalAddress} url=${local_url}>For someone elsewhere, withdraw this invite and enter a server address.<//>
  ${rooms.length > 0 && html`<p>When they join, this interface adds them to <b>${rooms.map((room) => room.label).join(", ")}</b>. If it is stopped then, it does so when it starts.</p>`}
  <${Command} label="Invite" command=${inviteText(token)} class="invite-text" rows="10" />`;

const RoomChoices = ({ rooms }) => html`
  <fieldset>
    <legend>Add them to</legend>
    ${rooms.map((room) => html`<label class="choice"><input type="checkbox" name=${room.id} /><bdi class="address">${room.label}</bdi>${room.other_hosts.length > 0 && ` (readable by ${hostNames(...listHosts(room))})`}</label>`)}
  </fieldset>`;

export const ownedRooms = (rooms) =>
  rooms.filter((room) => room.role === "owner" && !room.archived && !room.direct && !room.heartbeat);

const showLink = (handle, { link, qr_code, problems = [] }, lifetime = "seven days") =>
  openDialog({
    title: `Link for ${handle}`,
    body: html`
    ${problems.map((message) => html`<${ErrorText} error=${{ message }} />`)}
    <p>Let them scan this, or send it privately: whoever opens it first becomes ${handle}. It lasts ${lifetime}, and is not shown again.</p>
    <img class="qr-code" alt="The link as a QR code" src=${qr_code} />
    <${Command} label="Link" command=${link} rows="3" />`,
  });

const confirmLink = (options, consequences) =>
  openDialog({
    title: "Trust this host?",
    submit: "Create link",
    body: consequences.map((text) => html`<p class="notice warn">${text}</p>`),
    action: async () => showLink(options.handle, await post("invites/create_link", options)),
  });

function inviteByLink({ hosts, own_host, rooms }) {
  const owned = ownedRooms(rooms);
  openDialog({
    title: "Invite with a link",
    submit: "Continue",
    body: html`
    <p>They need only a browser. ${paired ? "This server" : "A web host"} holds their keys, so it can read every room that they are in.</p>
    <${NameField} label="Handle" name="handle" required />
    ${!paired && html`<${Field} label="Host" name="via" inputmode="url" required placeholder="https://chat.example.org" defaultValue=${Object.values(hosts).flat().at(-1)} />`}
    ${owned.length > 0 && html`<${RoomChoices} rooms=${owned} />`}`,
    async action({ handle, via = location.origin, ...ticked }) {
      const options = { handle, via, rooms: Object.keys(ticked) };
      // A server that already holds the inviter's keys gains nothing that they would have to confirm.
      if (paired && own_host === via) showLink(handle, await post("invites/create_link", options));
      else confirmLink(options, await post("invites/describe_link", options));
    },
  });
}

function invite({ me, rooms }) {
  const owned = ownedRooms(rooms);
  openDialog({
    title: "Invite someone",
    submit: "Create invite",
    body: html`
    <${NameField} label="Handle (optional)" name="handle" placeholder="They choose their own" />
    ${paired ? html`<input type="hidden" name="role" value="member" />` : html`<${Select} label="Role" name="role" options=${INVITE_ROLES} />`}
    <${Select} label="Expires in" name="ttl" options=${{ 3600: "1 hour", 86400: "1 day", 604800: "7 days" }} />
    ${owned.length > 0 && html`<${RoomChoices} rooms=${owned} />`}
    ${!paired && html`<${Field} label="Server address (optional)" name="url" placeholder="https://bus.example:8470" />`}
    <${LocalAddress} url=${me.local_url}>For someone elsewhere, enter an address that they can reach.<//>`,
    async action({ handle, role, ttl, url, ...ticked }) {
      const chosen = owned.filter((room) => ticked[room.id]);
      if (role === "backup" && chosen.length) throw new Error("a user with the backup role cannot be in a room");
      const options = { handle: handle || null, role, ttl, url, rooms: chosen.map((room) => room.id) };
      const created = await postWithRecoveryCode("invites", options);
      openDialog({ title: "Invite created", body: html`<${InviteText} ...${created} rooms=${chosen} />` });
    },
  });
}

const withdraw = (entry, reload) =>
  confirmDanger(
    "Withdraw this invite?",
    entry.host
      ? `The link stops working. The account of ${entry.handle} stays under People. For a new link, invite ${entry.handle} again.`
      : "Nobody will be able to join with it.",
    "Withdraw",
    () => post(`invites/${entry.invite}/withdraw`).then(reload),
  );

const reset = ({ handle }) =>
  confirmDanger(
    `Reset ${handle}?`,
    "Do this if their phone is lost. All their browsers are signed out, and you get a new link for them. Their history stays.",
    "Reset",
    async () => showLink(handle, await post("hosted/reset", { handle }), "a day"),
  );

/** Only a site that phones can reach can host people. */
const canHost = hosting && location.protocol === "https:";

/** On a server, most people have only a phone, so that is asked first. */
function chooseInvite(state) {
  openDialog({
    title: "Invite someone",
    body: html`
    <label class="choice"><input type="radio" name="kind" value="link" checked />
      <span>With a phone or a browser<small>They open a link, and install nothing. This server holds their keys.</small></span></label>
    <label class="choice"><input type="radio" name="kind" value="key" />
      <span>With their own key<small>They install unibus on a computer. Their keys stay there.</small></span></label>`,
    submit: "Continue",
    action: ({ kind }) => (kind === "link" ? inviteByLink(state) : invite(state)),
  });
}

const InviteButton = ({ state }) =>
  html`<button onClick=${() => (canHost ? chooseInvite(state) : invite(state))}><${Icon} icon="plus" />Invite someone</button>`;

function Trust({ user }) {
  if (user.revoked) return html`<${Badge} tone="bad">Revoked<//>`;
  if (user.exposed) return html`<${Badge} tone="warn">Key exposed<//>`;
  if (user.me) return html`<${Badge} tone="info">You<//>`;
  return user.verified && html`<${Badge} tone="good">Verified<//>`;
}

const isOrdinary = (user) => user.role === "member" && !user.gateway;

const Person = ({ user, manage, hostedHere }) => html`
  <tr>
    <td class="wrap"><div class="row"><${SenderAvatar} handle=${user.handle} isGateway=${user.gateway} /><strong>${user.handle}</strong></div></td>
    <td>${capitalize(user.role)}</td>
    <td><${Trust} user=${user} /> <${HostBadge} hosts=${user.other_hosts} /></td>
    <td class="wide">
      <div class="row">
        ${manage && hostedHere && html`<button class="quiet" aria-label="Reset ${user.handle}" onClick=${() => reset(user)}>Reset</button>`}
        ${manage && !paired && user.role !== "backup" && !(user.hosts.length && user.role === "member") && html`<button class="quiet" onClick=${() => setRole(user)}>Change role</button>`}
        ${manage && !paired && !user.me && user.role !== "backup" && html`<button class="quiet" aria-label="Lock ${user.handle}" onClick=${() => lockUser(user)}>Lock</button>`}
        ${manage && !user.me && (!paired || isOrdinary(user)) && html`<button class="quiet" aria-label="Revoke ${user.handle}" onClick=${() => revoke(user)}>Revoke</button>`}
      </div>
    </td>
  </tr>`;

const ExposedNotice = ({ handle }) => html`
  <p class="notice warn">
    An admin has locked <strong>${handle}</strong>, whose key is exposed until they return and replace it. Meanwhile, only
    the server keeps a thief from reading what is sent to their rooms.
  </p>`;

/** A gateway that has become an admin stays in plain sight. */
const isGateway = (user) => user.gateway && user.role === "member";
const isPerson = (user) => !isGateway(user);

export function People({ state }) {
  const { data: hosted = [] } = useResource("hosted", state.directory);
  const toTable = (label, users) => html`
    <${Table} label=${label} columns=${["Handle", "Role", "Trust", "Actions"]}>
      ${users.map((user) => html`<${Person} key=${user.user} user=${user} manage=${state.me.admin && !user.revoked} hostedHere=${hosted.includes(user.handle)} />`)}
    <//>`;
  return html`
  <${Header} title="People" subtitle="Who has an account">
    ${state.me.admin && html`<${InviteButton} state=${state} />`}
  <//>
  <div class="page">
    <${Loaded} resource=${useResource("users", `${state.directory} ${state.verified}`)}>${(users) => html`
      ${users.filter((user) => user.exposed).map(ExposedNotice)}
      ${toTable("People", users.filter(isPerson))}
      <${SecurityDetails}>
        <p>Compare fingerprints to be sure who you are talking to.</p>
        <${Fingerprints} users=${users} />
        ${users.some(isGateway) && html`<h3>This server’s gateway</h3>${toTable("Gateway", users.filter(isGateway))}`}
        <p><small>Everyone should see the same bus id: <code>${state.bus}</code></small></p>
      <//>`}
    <//>
  </div>`;
}

const Invite = ({ entry, ownHost, reload }) => html`
  <tr>
    <td class="wrap"><strong>${entry.handle ?? "Anyone"}</strong> ${entry.host && entry.host !== ownHost && html`<${HostBadge} hosts=${[entry.host]} />`}</td>
    <td><${Badge} tone=${{ open: "info", used: "good" }[entry.state]}>${capitalize(entry.state)}<//></td>
    <td>${capitalize(entry.role)}</td>
    <td class="wrap" data-label="Invited by">${entry.inviter}</td>
    <td data-label="Expires">${formatDateTime(entry.expires)}</td>
    <td class="wide">${entry.state === "open" && html`<button class="quiet" onClick=${() => withdraw(entry, reload)}>Withdraw</button>`}</td>
  </tr>`;

const InviteList = ({ invites, ...props }) =>
  invites.length
    ? html`
    <${Table} label="Invites" columns=${["For", "State", "Role", "Invited by", "Expires", "Actions"]}>
      ${invites.map((entry) => html`<${Invite} key=${entry.invite} entry=${entry} ...${props} />`)}
    <//>
    ${invites.some((entry) => entry.state === "unknown") && html`<small>Only the site that hosts a person knows whether they have opened their link.</small>`}`
    : html`<${Empty} icon="ticket" title="No invites yet"><p>An invite is one line that a person or a bot pastes to join.</p><//>`;

export function Invites({ state }) {
  const resource = useResource("invites", state.directory, INVITES_INTERVAL_MS);
  return html`
  <${Header} title="Invites" subtitle="Each invite works once"><${InviteButton} state=${state} /><//>
  <div class="page">
    ${!paired && html`<p class="row"><button class="quiet" onClick=${() => inviteByLink(state)}><${Icon} icon="smartphone" />Invite with a link</button></p>`}
    <${Loaded} resource=${resource}>${(invites) => html`<${InviteList} invites=${invites} ownHost=${state.own_host} reload=${resource.reload} />`}<//>
  </div>`;
}
