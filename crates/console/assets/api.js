// Requests to the console's API.

const TOKEN = "vltava-session";
const TIMEOUT_MS = 30_000;
const UNREACHABLE = `the broker that serves this console (${location.host}) does not answer`;
const TOO_LARGE = "the request is too large: the console takes 2 MiB, or a record of about 1.5 MiB";

/** Status 0 means that the console did not answer. */
export class ApiError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** Whether the node that serves the console said, in its last response, that it has lost the metadata quorum. */
export let nodeHasLostQuorum = false;

export function setToken(token) {
  if (token) localStorage.setItem(TOKEN, token);
  else localStorage.removeItem(TOKEN);
}

export function get(path, query = {}, signal) {
  return json(`${path}?${new URLSearchParams(query)}`, undefined, signal);
}

export function post(path, body = {}, signal) {
  return json(path, body, signal);
}

/** Yields the objects of a response that has one per line. */
export async function* lines(path, body, signal) {
  try {
    const response = await request(path, body, signal);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const complete = (rest + chunk.value).split("\n");
      rest = complete.pop();
      for (const line of complete) {
        signal.throwIfAborted();
        yield JSON.parse(line);
      }
    }
  } catch (error) {
    throw explained(error, signal);
  }
}

/** Resolves after `ms`, and not while the tab is hidden. */
export async function pause(ms) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

async function json(path, body, signal) {
  const signals = [AbortSignal.timeout(TIMEOUT_MS), signal].filter(Boolean);
  try {
    return await (await request(path, body, AbortSignal.any(signals))).json();
  } catch (error) {
    throw explained(error, signal);
  }
}

async function request(path, body, signal) {
  const response = await fetch(`api/${path}`, {
    method: body ? "POST" : "GET",
    headers: { "content-type": "application/json", "x-vltava-session": localStorage.getItem(TOKEN) ?? "" },
    body: body && JSON.stringify(body),
    signal,
  });
  nodeHasLostQuorum = response.headers.has("x-vltava-quorum-lost");
  if (response.ok) return response;
  const error = new ApiError(response.status, response.status === 413 ? TOO_LARGE : await response.text());
  if (error.status === 401 && path !== "login") dispatchEvent(new Event("session-ended"));
  throw error;
}

function explained(error, signal) {
  return error instanceof ApiError || signal?.aborted ? error : new ApiError(0, UNREACHABLE);
}
