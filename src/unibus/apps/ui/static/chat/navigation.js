// Makes the timeline one tab stop. Up and Down move between messages, Left and Right between a message's controls.
import { useLayoutEffect } from "preact/hooks";

const CONTROLS = "a, button:enabled";
const TAB_STOPS = "a, button, .prose"; // browsers also stop at whatever can scroll

function removeTabStops(node) {
  if (!(node instanceof Element)) return;
  if (node.matches(TAB_STOPS)) node.setAttribute("tabindex", "-1");
  for (const element of node.querySelectorAll(TAB_STOPS)) element.setAttribute("tabindex", "-1");
}

/** Return the item `step` places from `current`, or the last one in that direction. */
function neighbour(items, current, step) {
  return items[items.indexOf(current) + step] ?? current;
}

/** Return the element to which `key` moves the focus, if any. */
function findTarget(timeline, key) {
  const messages = [...timeline.querySelectorAll(".message")];
  const message = document.activeElement.closest(".message");
  const vertical = { ArrowUp: -1, ArrowDown: 1 }[key];
  const horizontal = { ArrowLeft: -1, ArrowRight: 1 }[key];
  if (key === "Home") return messages[0];
  if (key === "End") return messages.at(-1);
  if (vertical && message) return neighbour(messages, message, vertical);
  if (vertical) {
    const { bottom } = timeline.getBoundingClientRect();
    return messages.findLast((element) => element.getBoundingClientRect().top < bottom);
  }
  if (horizontal && message) {
    return neighbour([message, ...message.querySelectorAll(CONTROLS)], document.activeElement, horizontal);
  }
}

/** @param {{current: HTMLElement}} scroller */
export function useArrowKeys(scroller) {
  useLayoutEffect(() => {
    const timeline = scroller.current;
    timeline.onkeydown = (event) => {
      // Shift+Tab then continues from the timeline, instead of stopping there.
      if (event.key === "Tab" && event.shiftKey) timeline.focus({ preventScroll: true });
      if (event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
      const target = findTarget(timeline, event.key);
      if (!target) return;
      event.preventDefault();
      target.focus({ preventScroll: true });
      target.scrollIntoView({ block: "nearest" });
    };

    const observer = new MutationObserver((changes) => {
      for (const { addedNodes } of changes) addedNodes.forEach(removeTabStops);
    });
    observer.observe(timeline, { childList: true, subtree: true });
    removeTabStops(timeline);
    return () => observer.disconnect();
  }, []);
}
