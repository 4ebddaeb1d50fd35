// A room's screen, which shows its chat or its Latest view. The browser remembers the choice for each room.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Chat } from "../chat/chat.js";
import { post, useResource } from "../common/api.js";
import { html, useFocused } from "../common/components.js";
import { Latest } from "../latest/latest.js";
import { focusViewSwitch } from "./header.js";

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
  const hasLatest = Boolean(room.role) && !room.direct;
  const View = hasLatest && view === "Latest" && !target ? Latest : Chat;
  return html`<${View} state=${state} room=${room} target=${target} topic=${topic} onView=${hasLatest && onView} />`;
}
