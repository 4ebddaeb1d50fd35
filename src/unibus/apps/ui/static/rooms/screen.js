// A room's screen, which shows its chat, its Latest view or its jobs. The browser remembers the choice for each room.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Chat } from "../chat/chat.js";
import { post, useResource } from "../common/api.js";
import { html, useFocused } from "../common/components.js";
import { Jobs } from "../jobs/jobs.js";
import { Latest } from "../latest/latest.js";
import { focusViewSwitch } from "./header.js";

const VIEWS = { Chat, Latest, Jobs };

export const rememberView = (roomId, view) => localStorage.setItem(`view ${roomId}`, view);

/** `target` is the message that a notification leads to, which only the chat can show. */
export function RoomScreen({ state, room, target }) {
  const [view, setView] = useState(localStorage.getItem(`view ${room.id}`));
  const topic = useResource(`rooms/${room.id}/topic`, `${room.head} ${!state.error}`).data;
  const focused = useFocused();
  const hasSwitched = useRef(false);
  useEffect(() => {
    if (focused) post(`rooms/${room.id}/visit`).catch(console.warn);
  }, [focused]);
  useLayoutEffect(() => {
    if (target) setView("Chat");
  }, [target?.id]);
  useLayoutEffect(() => {
    // Each view has its own header, so the button that had the focus is gone.
    if (hasSwitched.current) focusViewSwitch();
    hasSwitched.current = false;
  }, [view]);

  function onView(chosen) {
    rememberView(room.id, chosen);
    hasSwitched.current = chosen !== view;
    setView(chosen);
  }
  const hasViews = Boolean(room.role) && !room.direct;
  const View = (hasViews && !target && VIEWS[view]) || Chat;
  return html`<${View} state=${state} room=${room} target=${target} topic=${topic} onView=${hasViews && onView} />`;
}
