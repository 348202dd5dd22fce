// Keeps a page current, and adds the conveniences. Every page and action also works without this script.
"use strict";

const REFRESH_MS = 1000;
// A page without an answer for this long turns grey.
const STALE_MS = 3000;
const FETCH_TIMEOUT_MS = 8000;
// Enough to copy a text. A forgotten selection must not keep old text on a live page.
const SELECTION_HELD_MS = 5000;
// A shorter drag across a chart is a click.
const DRAG_SHARE_MIN = 0.02;
const SECOND_CLICK_MS = 5000;

const byId = (id) => document.getElementById(id);
const isLive = () => document.body.hasAttribute("data-live");

let answeredAtMs = Date.now();
let selectedAtMs = 0;
let isPaused = false;
let isFetching = false;
// The chart across which the visitor drags, with the share of its width at which the drag began.
let drag = null;

// Patching. The old nodes stay wherever they can, so focus, scroll positions and screen readers keep their place.

const isField = (node) => ["INPUT", "SELECT", "TEXTAREA"].includes(node.nodeName);
const canBecome = (old, next) => old.nodeName === next.nodeName && (old.id ?? "") === (next.id ?? "");

function patchAttributes(old, next) {
  // The visitor opens and closes a disclosure.
  const isOurs = (name) => !(name === "open" && old.nodeName === "DETAILS");
  for (const name of old.getAttributeNames()) {
    if (!next.hasAttribute(name) && isOurs(name)) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value && isOurs(name)) old.setAttribute(name, value);
  }
}

function patchChildren(old, next) {
  const wanted = new Set([...next.children].map((child) => child.id));
  const keyed = new Map();
  for (const child of [...old.children]) {
    if (!child.id) continue;
    if (wanted.has(child.id)) keyed.set(child.id, child);
    else child.remove();
  }
  let place = old.firstChild;
  for (const child of [...next.childNodes]) {
    const kept = child.id ? keyed.get(child.id) : place;
    keyed.delete(child.id);
    if (!kept || !canBecome(kept, child)) {
      old.insertBefore(child, place);
      continue;
    }
    if (kept === place) place = place.nextSibling;
    else old.insertBefore(kept, place);
    patch(kept, child);
  }
  while (place) {
    const gone = place;
    place = place.nextSibling;
    gone.remove();
  }
}

function patch(old, next) {
  if (old.isEqualNode(next)) return;
  if (old.nodeType !== Node.ELEMENT_NODE) {
    // Text that is being copied holds still.
    const selection = getSelection();
    const isHeld = !selection.isCollapsed && Date.now() - selectedAtMs < SELECTION_HELD_MS;
    if (!isHeld || !selection.containsNode(old, true)) old.nodeValue = next.nodeValue;
    return;
  }
  if (isField(old) && (old === document.activeElement || "edited" in old.dataset)) return;
  if ("copied" in old.dataset) return;
  patchAttributes(old, next);
  patchChildren(old, next);
}

function patchPage(next) {
  const focused = document.activeElement;
  const link = focused.getAttribute("href");
  const followers = [...document.querySelectorAll("[data-follow]")];
  const atEnd = followers.filter((box) => box.scrollHeight - box.scrollTop - box.clientHeight < 4);
  document.title = next.title;
  for (const selector of ["#live", "#stale > p", "#main"]) {
    patch(document.querySelector(selector), next.querySelector(selector));
  }
  document.body.toggleAttribute("data-live", next.body.hasAttribute("data-live"));
  for (const box of atEnd) box.scrollTop = box.scrollHeight;
  // A link may have moved, or may lead elsewhere now. Enter must still open what the visitor chose.
  const sameLink = [...document.links].find((other) => other.getAttribute("href") === link);
  const target = focused.isConnected && focused.getAttribute("href") === link ? focused : sameLink;
  if (target !== document.activeElement) (target ?? byId("main")).focus({ preventScroll: true });
}

// Refreshing.

function showLiveness() {
  const isStale = isLive() && !isPaused && Date.now() - answeredAtMs > STALE_MS;
  document.body.classList.toggle("is-stale", isStale || isPaused);
  document.body.classList.toggle("is-live", isLive() && !isStale && !isPaused);
  byId("stale").hidden = !isStale;
  byId("pause").hidden = !isLive();
  const word = !isLive() ? "Read" : isStale || isPaused ? "Old" : "Live";
  if (byId("liveness").textContent !== word) byId("liveness").textContent = word;
  // A tab in the background shows only its title.
  const title = document.title.replace(/^Old: /, "");
  document.title = isStale || isPaused ? `Old: ${title}` : title;
}

async function refresh() {
  if (!isLive() || isPaused || isFetching || document.hidden) return;
  isFetching = true;
  try {
    const answer = await fetch(location.href, { cache: "no-store", signal: AbortSignal.timeout(FETCH_TIMEOUT_MS) });
    const next = new DOMParser().parseFromString(await answer.text(), "text/html");
    const hasFrame = next.getElementById("live") !== null;
    const isUpgraded = hasFrame && next.documentElement.dataset.assets !== document.documentElement.dataset.assets;
    if (answer.redirected || answer.status === 401 || isUpgraded) {
      location.reload();
    } else if (hasFrame && isLive() && !isPaused) {
      if (!drag) patchPage(next);
      answeredAtMs = Date.now();
    }
  } catch (error) {
    // The page turns grey if this goes on.
    console.info("the page was not refreshed:", error.message);
  } finally {
    isFetching = false;
    showLiveness();
  }
}

function togglePause() {
  isPaused = !isPaused;
  byId("pause").textContent = isPaused ? "Start refresh" : "Stop refresh";
  showLiveness();
  refresh();
}

// Conveniences.

async function copy(button) {
  const code = button.parentElement.querySelector("code");
  try {
    await navigator.clipboard.writeText(code.textContent);
  } catch {
    // The browser refuses the clipboard, so the visitor presses Ctrl-C.
    getSelection().selectAllChildren(code);
    return;
  }
  button.dataset.copied = "";
  setTimeout(() => delete button.dataset.copied, 1500);
}

function shareAt(element, pointer) {
  const box = element.getBoundingClientRect();
  return Math.min(Math.max((pointer.clientX - box.left) / box.width, 0), 1);
}

function timeAt({ fromMs, toMs }, share) {
  return new Date(Number(fromMs) + share * (toMs - fromMs)).toISOString().slice(0, 19);
}

function pickMoment(timeline, click) {
  const field = byId(timeline.dataset.pick);
  field.value = timeAt(timeline.dataset, shareAt(timeline, click));
  field.dataset.edited = "";
  field.focus();
}

const draggedShares = (pointer) => [drag.share, shareAt(drag.plot, pointer)].sort((one, other) => one - other);

function endDrag() {
  drag?.plot.style.removeProperty("--dragged");
  drag = null;
}

document.addEventListener("pointerdown", (pointer) => {
  const plot = pointer.button === 0 && pointer.target.closest("[data-zoom] .plot");
  if (plot) drag = { plot, share: shareAt(plot, pointer) };
});

document.addEventListener("pointermove", (pointer) => {
  if (!drag) return;
  const [from, to] = draggedShares(pointer).map((share) => `${share * 100}%`);
  drag.plot.style.setProperty("--dragged", `transparent ${from}, var(--rule) ${from} ${to}, transparent ${to}`);
});

document.addEventListener("pointerup", (pointer) => {
  if (!drag) return;
  const [[from, to], span] = [draggedShares(pointer), drag.plot.closest("[data-zoom]")?.dataset];
  endDrag();
  if (!span || to - from < DRAG_SHARE_MIN) return;
  const address = new URL(span.zoom, location.href);
  address.searchParams.set("from", timeAt(span, from));
  address.searchParams.set("until", timeAt(span, to));
  location.assign(address);
});

document.addEventListener("pointercancel", endDrag);

// A second click would drop the first answer, and a new token's secret with it.
document.addEventListener("submit", (submit) => {
  if (submit.submitter?.id !== "confirm") return;
  if (submit.timeStamp - submit.target.dataset.sentAtMs < SECOND_CLICK_MS) submit.preventDefault();
  else submit.target.dataset.sentAtMs = submit.timeStamp;
});

document.addEventListener("click", (click) => {
  const [button, timeline] = [click.target.closest("[data-copy]"), click.target.closest("[data-pick]")];
  if (button) copy(button);
  else if (timeline) pickMoment(timeline, click);
  else if (click.target.id === "pause") togglePause();
});

document.addEventListener("input", (input) => {
  input.target.dataset.edited = "";
});

document.addEventListener("selectionchange", () => {
  selectedAtMs = Date.now();
});

document.addEventListener("keydown", (key) => {
  if (key.key !== "/" || key.ctrlKey || key.metaKey || isField(key.target) || !byId("go")) return;
  key.preventDefault();
  byId("go").focus();
});

if (byId("live")) {
  document.documentElement.classList.add("has-script");
  for (const box of document.querySelectorAll("[data-follow]")) box.scrollTop = box.scrollHeight;
  showLiveness();
  setInterval(refresh, REFRESH_MS);
  setInterval(showLiveness, REFRESH_MS / 4);
  document.addEventListener("visibilitychange", refresh);
}
