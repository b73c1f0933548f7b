// This module asks the node, and words its own errors, because browsers say only "Failed to fetch".

/** @type {(answer: Response) => Promise<string>} */
async function refusal(answer) {
  const isText = answer.headers.get('Content-Type')?.startsWith('text/plain');
  const text = isText ? (await answer.text()).trim().slice(0, 300) : '';
  // The node explains its errors in plain text. A proxy sends a page of HTML, or nothing.
  const isProxy = answer.status === 502 || answer.status === 504 || (answer.status === 503 && !text);
  return isProxy ? `a proxy cannot reach the node (HTTP ${answer.status})` : text || `HTTP ${answer.status}`;
}

/**
 * request returns the JSON of an answer, if it has any. Its errors are for people, and have a refusal's status.
 * @type {(address: string, timeout: number, options?: RequestInit) => Promise<any>}
 */
export async function request(address, timeout, options) {
  try {
    const signal = AbortSignal.timeout(timeout);
    const answer = await fetch(address, { ...options, signal, cache: 'no-store', redirect: 'manual' });
    // The node redirects none of these requests. Browsers hide a redirect's status, so 302 stands for all of them.
    if (answer.type === 'opaqueredirect') {
      throw Object.assign(new Error('a proxy redirects the request'), { status: 302 });
    }
    if (!answer.ok) throw Object.assign(new Error(await refusal(answer)), { status: answer.status });
    return answer.status === 204 ? undefined : await answer.json();
  } catch (cause) {
    if (cause.status) throw cause;
    const timedOut = `the request timed out after ${timeout / 1000} s`;
    const why = { TimeoutError: timedOut, AbortError: timedOut, SyntaxError: 'something else answers at this address' }[cause.name];
    throw new Error(why ?? 'the connection failed', { cause });
  }
}
