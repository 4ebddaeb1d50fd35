// What the page uses of the libraries in static/vendor, which are minified and have no types.
declare module "htm" {
  const htm: { bind(h: Function): (strings: TemplateStringsArray, ...values: unknown[]) => unknown };
  export default htm;
}

declare module "preact" {
  export class Component {
    props: Record<string, unknown>;
  }
  export function createContext(initial?: unknown): { Provider: unknown };
  export function h(type: unknown, props: object, ...children: unknown[]): unknown;
  export function render(content: unknown, parent: Element): void;
}

declare module "preact/hooks" {
  export function useCallback<T>(callback: T, inputs: unknown[]): T;
  export function useContext(context: { Provider: unknown }): any;
  export function useEffect(effect: () => unknown, inputs?: unknown[]): void;
  export function useLayoutEffect(effect: () => unknown, inputs?: unknown[]): void;
  export function useMemo<T>(compute: () => T, inputs: unknown[]): T;
  export function useReducer(reducer: (state: any, action: any) => any, initial: any): [any, (action?: any) => void];
  export function useRef(initial?: any): { current: any };
  export function useState(initial?: any): [any, (value?: any) => void];
}

// TypeScript omits what only some browsers have.
interface Navigator {
  readonly standalone?: boolean;
}

interface NotificationOptions {
  renotify?: boolean;
}
