// This file stands in for your login. A real app fetches its tokens from your backend, and has none built in.
declare const process: { env: Record<string, string | undefined> };

export const node = process.env.EXPO_PUBLIC_NODE ?? 'ws://10.0.2.2:8380';
export const user = 'anna';

/** Returns null if nobody is logged in. Give a real one's `fetch` a timeout. */
export function fetchToken(): Promise<string | null> {
  return Promise.resolve(process.env.EXPO_PUBLIC_TOKEN ?? null);
}
