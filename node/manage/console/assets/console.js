// The console's script. The nodes render all HTML. This script stores the token, follows a page's event stream
// with failover between nodes, and patches the DOM in a way that preserves focus, selection and typed text.

const SILENCE_MS = 5000; // A node sends an event or a heartbeat every second.
const BUSY_MS = 10000;
const UPLOAD_MS = 30 * 60000;
// A node takes up to two minutes for a change that affects all tenants.
const CHANGE_MS = 150000;
const IDLE_MS = 15 * 60000; // Pages whose reads are audited pause after this much inactivity.

const $ = (id) => document.getElementById(id);
const sleep = (ms) => new Promise((done) => setTimeout(done, ms));
const policy = window.trustedTypes?.createPolicy("console", { createHTML: (html) => html });
const tabs = new BroadcastChannel("holdline");
const members = document.body.dataset.nodes.split(" ").filter((it) => it.startsWith(location.protocol));
const nodes = [...new Set([location.origin, ...members])]; // Requests go to the first one.

let following = new AbortController();
let shown = null; // The displayed frame, with its route and time.
let paused = false;
let touched = Date.now();
let wantsSearch = false;

// Requests.

async function request(path, { headers = {}, ...options }) {
  if (sessionStorage.token) headers.authorization = `Bearer ${sessionStorage.token}`;
  const response = await fetch(`${nodes[0]}/console/${path}`, { headers, redirect: "error", ...options });
  if (response.ok) return response;
  const { detail = response.statusText, next_step = "reload the console" } = await response.json().catch(() => ({}));
  // A root token may be valid on one node only, so a 401 from another node does not sign the user out.
  if (response.status === 401 && response.url.startsWith(`${location.origin}/`)) signOut(`Not signed in: ${detail}.`);
  throw Object.assign(new Error(`${detail}\n→ ${next_step}`), { status: response.status });
}

// A POST is never retried, because a node may have executed it before it failed.
const post = (path, body, ms = 30000) => request(path, { method: "POST", body, signal: AbortSignal.timeout(ms) });
const explain = (error, lost = "Try again.") => (error.status ? error.message : `The node did not respond. ${lost}`);

// EventSource is not used, because it could send the token only in the URL.
async function* events(route, isResumed, signal) {
  const silent = new AbortController();
  let watchdog = setTimeout(() => silent.abort(), SILENCE_MS);
  try {
    const headers = isResumed ? { "last-event-id": "0" } : {};
    const response = await request(`live/${route}`, { headers, signal: AbortSignal.any([signal, silent.signal]) });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", read; !(read = await reader.read()).done; ) {
      clearTimeout(watchdog);
      watchdog = setTimeout(() => silent.abort(), SILENCE_MS);
      const blocks = (rest + read.value).split("\n\n");
      rest = blocks.pop();
      for (const block of blocks) {
        const [, name, data] = /^event: (\S+)\ndata: (.*)/s.exec(block) ?? [];
        if (name && !signal.aborted) yield [name, JSON.parse(data)];
      }
    }
  } finally {
    clearTimeout(watchdog);
    silent.abort();
  }
}

async function follow() {
  following.abort();
  const { signal } = (following = new AbortController());
  $("sign-in").hidden = !($("app").hidden = !sessionStorage.token);
  $("pause").textContent = paused ? "Resume" : "Pause";
  if (!sessionStorage.token) return $("token").focus();
  if (paused || document.hidden) return link("warn", `Paused${asOf()}`);
  const route = location.hash.slice(2) || "home";
  if (shown?.route !== route) link("plain", "Loading");
  for (let tried = 1; !signal.aborted; tried++) {
    let busy = null;
    try {
      const started = Date.now();
      for await (const [name, data] of events(route, tried > 1 && shown?.route === route, signal)) {
        if (name === "signed-out") return signOut(`Signed out: ${data}.`);
        if (name === "busy") busy = "Many consoles are open";
        if (name === "page") show(data, route);
        if (busy) break;
        shown.at = new Date();
        link(shown.stale ? "warn" : "good", `${shown.stale ? "No quorum" : "Live"} · node ${shown.node}`);
        if (shown.audited && Date.now() - touched > IDLE_MS) return clicks.pause();
        // Another node may still have a quorum.
        if (shown.stale && nodes.length > 1 && Date.now() - started > BUSY_MS) break;
      }
    } catch (error) {
      if (signal.aborted) return;
      if (error.status) busy = error.message.split("\n")[0];
      else link("bad", `No response${asOf()}`);
    }
    if (signal.aborted) return;
    if (busy) link("warn", busy + asOf());
    const pause = busy && shown?.route === route ? BUSY_MS : tried % nodes.length ? 50 : 1000;
    await sleep(pause * (0.5 + Math.random()));
    if (!signal.aborted) nodes.push(nodes.shift());
  }
}

// Rendering.

const asOf = () => (shown ? ` · as of ${shown.at.toISOString().slice(11, 19)}` : "");

function link(tone, text) {
  $("link").className = `badge ${tone}`;
  if ($("link").textContent !== text) $("link").textContent = text;
  $("main").classList.toggle("old", tone === "bad");
}

function show(frame, route) {
  const isNew = shown?.route !== route;
  shown = { ...frame, route, at: new Date() };
  document.title = `${frame.title} · Holdline`;
  $("who").textContent = frame.who;
  if (isNew) for (const audio of $("main").querySelectorAll("audio")) URL.revokeObjectURL(audio.src);
  if (isNew) $("main").replaceChildren();
  fill($("nav"), frame.nav);
  if (!isEdited()) fill($("main"), frame.main);
  if (!isNew) return;
  ((wantsSearch && $("search")) || $("main")).focus();
  scrollTo(0, 0);
  wantsSearch = false;
}

function fill(element, html) {
  const template = document.createElement("template");
  template.innerHTML = policy?.createHTML(html) ?? html;
  // On a phone, the rows of a table with actions become cards, whose cells need their column's name.
  for (const table of template.content.querySelectorAll("table:has(thead .unseen)")) {
    const names = table.tHead.rows[0].cells;
    for (const cell of table.querySelectorAll("td:not(:last-child)")) {
      cell.dataset.label = cell.textContent === "–" ? "" : names[cell.cellIndex].textContent;
    }
  }
  patch(element, template.content);
}

// Updates the children of `parent` to match those of `model`. Elements with an id are reused, and elements with
// data-keep hold user input and are left unchanged.
function patch(parent, model) {
  const ids = new Set([...model.children].map((it) => it.id));
  for (const old of [...parent.children]) if (old.id && !ids.has(old.id)) old.remove();
  const known = new Map([...parent.children].map((it) => [it.id, it]));
  let next = parent.firstChild;
  for (const wanted of [...model.childNodes]) {
    const old = wanted.id ? known.get(wanted.id) : !next?.id && next;
    const node = old?.nodeName === wanted.nodeName ? old : wanted;
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
    if (node.isEqualNode(wanted) || node.hasAttribute?.("data-keep")) continue;
    if (node.nodeType === Node.TEXT_NODE) node.data = wanted.data;
    else {
      for (const name of node.getAttributeNames()) {
        if (name !== "open" && !wanted.hasAttribute(name)) node.removeAttribute(name);
      }
      for (const { name, value } of wanted.attributes) node.setAttribute(name, value);
      patch(node, wanted);
    }
  }
  while (next?.nextSibling) next.nextSibling.remove();
  next?.remove();
}

function toast(text) {
  $("toast").textContent = text;
  clearTimeout(toast.timer);
  toast.timer = setTimeout(() => $("toast").replaceChildren(), 8000);
}

// Sessions. The token is stored for the lifetime of the tab; a new tab requests it from the open ones.

function signIn(token) {
  sessionStorage.token = token;
  $("sign-in-error").textContent = $("token").value = "";
  resume();
}

function signOut(why) {
  delete sessionStorage.token;
  // An unsaved draft stays in the hidden page until the next sign-in.
  if (!why || !isEdited()) {
    shown = null;
    for (const id of ["main", "nav", "who", "toast"]) $(id).replaceChildren();
  }
  for (const field of $("main").querySelectorAll("[type=password]")) field.value = field.defaultValue;
  $("confirmation").close();
  $("sign-in-error").textContent = why;
  document.title = "Holdline";
  follow();
}

async function returnFromProvider(query) {
  const { state, verifier, hash = "" } = JSON.parse(sessionStorage.flow ?? "{}");
  delete sessionStorage.flow;
  history.replaceState(null, "", location.pathname + hash);
  if (query.get("state") !== state) throw new Error("This sign-in was not started in this tab. Sign in again.");
  if (!query.has("code")) throw new Error(`The identity provider returned an error: ${query.get("error_description") ?? query.get("error")}`);
  const response = await post("oidc/finish", new URLSearchParams({ code: query.get("code"), verifier }));
  sessionStorage.token = (await response.json()).token;
}

tabs.onmessage = ({ data }) => {
  if (data.wanted && sessionStorage.token) tabs.postMessage({ token: sessionStorage.token });
  if (data.token && !sessionStorage.token) signIn(data.token);
  if (data.left) signOut("");
};

// User actions.

function resume() {
  paused = false;
  touched = Date.now();
  follow();
}

const clicks = {
  prompt(button) {
    $("question").textContent = `${button.getAttribute("aria-label")}?`;
    $("effect").textContent = button.dataset.effect;
    $("command").textContent = button.title;
    $("failure").textContent = "";
    Object.assign($("confirm"), { textContent: button.textContent, value: button.dataset.action, disabled: false });
    $("confirmation").showModal();
  },
  async confirm(button) {
    const command = $("command").textContent;
    button.disabled = true;
    try {
      await post("act", button.value, CHANGE_MS);
      $("confirmation").close();
      toast(`Done: ${command}`);
      resume();
    } catch (error) {
      $("failure").textContent = explain(error, "Check whether the action took effect before you retry.");
      if (!$("confirmation").open) toast($("failure").textContent);
    }
  },
  async apply(button) {
    const [form, plan, rejection] = [$("draft"), $("plan"), $("rejection")];
    const command = plan.querySelector(".command").textContent;
    button.disabled = form.inert = true;
    try {
      const html = await send("apply", form, `${form.planned}&${button.dataset.confirm}`);
      toast(`Done: ${command}`);
      delete form.dataset.edited;
      if (html) fill(plan, html), plan.focus();
      else if (form.isConnected) location.hash = button.dataset.next ?? form.dataset.back;
    } catch (error) {
      rejection.textContent = explain(error, "Check whether the change took effect before you retry.");
      if (!rejection.isConnected) toast(rejection.textContent);
    }
    button.disabled = form.inert = false;
  },
  async provider() {
    try {
      const { url, ...flow } = await (await post("oidc/begin")).json();
      sessionStorage.flow = JSON.stringify({ ...flow, hash: location.hash });
      location.assign(url);
    } catch (error) {
      $("sign-in-error").textContent = explain(error);
    }
  },
  async signOut() {
    following.abort();
    const ended = await post("sign-out").catch(() => null);
    tabs.postMessage({ left: true });
    signOut(ended ? "" : "The token was removed from this browser, but the session could not be revoked in the cluster.");
  },
  async download(button) {
    button.disabled = true;
    try {
      const path = button.form ? `${button.dataset.path}?${fields(button.form)}` : button.dataset.path;
      const received = post(path, null, UPLOAD_MS).then(async (it) => [it, await it.blob()]);
      const [response, file] = await withProgress(received, $("toast"));
      const href = URL.createObjectURL(file);
      Object.assign(document.createElement("a"), { href, download: button.dataset.file }).click();
      URL.revokeObjectURL(href);
      if (response.status === 206) toast("The file lacks some calls. Narrow the search, or use holdline cdr export.");
    } catch (error) {
      toast(explain(error));
    }
    button.disabled = false;
  },
  async play(button) {
    const audio = $(button.dataset.audio);
    button.disabled = true;
    try {
      const file = await (await post(button.dataset.path, null, UPLOAD_MS)).blob();
      URL.revokeObjectURL(audio.src);
      Object.assign(audio, { src: URL.createObjectURL(file), hidden: false });
      // If the download took long, the browser requires another click.
      audio.play().catch(() => {});
    } catch (error) {
      toast(explain(error));
    }
    button.disabled = false;
  },
  menu: (button) => (button.ariaExpanded = button.ariaExpanded !== "true"),
  pause() {
    paused = !paused;
    follow();
  },
  theme() {
    const isDark = localStorage.theme ? localStorage.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    document.documentElement.dataset.theme = localStorage.theme = isDark ? "light" : "dark";
  },
  copy: (button) => navigator.clipboard.writeText(button.textContent).then(() => toast("Copied")),
  close: (button) => button.closest("dialog").close(),
  help: () => $("help").showModal(),
  keys: (box) => (localStorage.keys = box.checked),
  skip: () => $("main").focus(),
};

const fields = (form, button) => new URLSearchParams([...new FormData(form, button)].filter(([, value]) => value)).toString();

// Posts one step of a form. If the form has a file, that is the body, and the entries are in the URL.
async function send(step, form, entries) {
  const [path, upload] = [`${step}/${form.dataset.form}`, form.querySelector("[type=file]")];
  const sent = upload ? post(`${path}?${entries}`, new Blob([...upload.files]), UPLOAD_MS) : post(path, entries, CHANGE_MS);
  return (await (upload ? withProgress(sent, $("plan"), () => post("progress").then((it) => it.json())) : sent)).text();
}

// Shows a progress bar in `place` while work takes over a second. `ask` returns how far it is.
async function withProgress(work, place, ask = async () => ({})) {
  const [row, bar, text] = ["label", "progress", "span"].map((name) => document.createElement(name));
  row.className = "more";
  row.append(bar, " ", text);
  let isDone = false;
  const poll = async () => {
    const { step, done, total } = await ask().catch(() => ({}));
    if (isDone) return;
    if (total) Object.assign(bar, { max: total, value: done });
    else bar.removeAttribute("value");
    text.textContent = step ?? "working";
    if (!row.isConnected) place.append(row);
    timer = setTimeout(poll, 500);
  };
  let timer = setTimeout(poll, 1000);
  try {
    return await work;
  } finally {
    isDone = true;
    clearTimeout(timer);
    row.remove();
  }
}

const submits = {
  token() {
    const token = $("token").value.trim();
    if (/^[!-~]+$/.test(token)) signIn(token);
    else $("sign-in-error").textContent = "That is not a valid token.";
  },
  filter: (form) => (location.hash = `#/${form.dataset.page}?${fields(form)}`),
  async plan(form, button) {
    const [entries, plan, turn] = [fields(form, button), $("plan"), (form.turn = {})];
    const note = (text) => plan.replaceChildren(Object.assign(document.createElement("p"), { className: "empty", textContent: text }));
    note("Working…");
    const result = await send("plan", form, entries).catch((error) => error);
    if (form.turn !== turn) return;
    form.planned = entries;
    plan.replaceChildren();
    if (result instanceof Error) note(explain(result));
    else fill(plan, result);
    const [, line] = /:(\d+):\d+: /.exec(plan.querySelector(".bad")?.textContent) ?? [];
    if (line && $("field-text")) selectLine($("field-text"), line - 1);
    else plan.focus();
  },
};

function selectLine(field, index) {
  const lines = field.value.split("\n");
  const start = lines.slice(0, index).reduce((sum, it) => sum + it.length + 1, 0);
  field.focus();
  field.setSelectionRange(start, start + (lines[index]?.length ?? 0));
  field.scrollTop = (field.scrollHeight * index) / lines.length - field.clientHeight / 2;
}

function step(by) {
  const rows = [...$("main").querySelectorAll("tbody th a, summary:not(form *)")].filter((it) => it.checkVisibility());
  rows[Math.max(0, rows.indexOf(document.activeElement) + by)]?.focus();
}

function search() {
  wantsSearch = !$("search");
  if (wantsSearch) $("nav").querySelector("[data-key=c]")?.click();
  else $("search").focus();
}

let lastKey;
addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || !$("keys").checked || $("app").hidden) return;
  if (event.target.closest("input, textarea, select, dialog")) return;
  const page = lastKey === "g" && [...$("nav").querySelectorAll("a")].find((it) => it.dataset.key === event.key);
  const keys = { "/": search, "?": clicks.help, p: clicks.pause, j: () => step(1), k: () => step(-1) };
  const act = page ? () => page.click() : keys[event.key];
  lastKey = event.key;
  if (act) event.preventDefault();
  act?.();
});

const isEdited = () => $("draft")?.dataset.edited;

addEventListener("click", ({ target }) => {
  const button = target.closest("[data-click]");
  if (target.closest("nav a")) $("menu").ariaExpanded = false;
  if (button) clicks[button.dataset.click](button);
});
addEventListener("submit", (event) => {
  event.preventDefault();
  submits[event.target.dataset.submit](event.target, event.submitter);
});
// Editing a form discards its plan, so that only planned entries can be applied.
addEventListener("input", ({ target: { form } }) => {
  if (form?.dataset.submit !== "plan") return;
  if (!("harmless" in form.dataset)) form.dataset.edited = true;
  form.turn = null;
  $("toast").replaceChildren();
  $("plan").replaceChildren();
});
addEventListener("beforeunload", (event) => isEdited() && event.preventDefault());
addEventListener("hashchange", ({ oldURL }) => {
  if (isEdited() && !confirm("Leave this page and discard your changes?")) return history.pushState(null, "", oldURL);
  delete $("draft")?.dataset.edited;
  resume();
});
for (const name of ["keydown", "pointermove", "pointerdown"]) addEventListener(name, () => (touched = Date.now()));
document.addEventListener("visibilitychange", () => {
  touched = Date.now();
  follow();
});

setInterval(() => $("link").matches(".good") && Date.now() - shown?.at > BUSY_MS && link("warn", `Slow${asOf()}`), 1000);
document.documentElement.dataset.theme = localStorage.theme ?? "";
$("keys").checked = localStorage.keys !== "false";
const query = new URLSearchParams(location.search);
if (query.has("state")) await returnFromProvider(query).catch((error) => ($("sign-in-error").textContent = error.message));
else if (!sessionStorage.token) tabs.postMessage({ wanted: true });
follow();
