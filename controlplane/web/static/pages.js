// The age of a page's facts, the warning that its connection is lost, copying, and the plot.
// htmx refreshes the main element.
"use strict";

const main = document.getElementById("main");
const live = main.hasAttribute("hx-get");

// A live page counts as lost after a failed refresh, or when its facts are this many milliseconds old.
const lostAfter = 20000;

// duration formats seconds as the command line does: 850ms, 4.2s, 3m12s.
function duration(seconds) {
  if (seconds > 0 && seconds < 1) return Math.round(seconds * 1000) + "ms";
  if (seconds < 60) return +seconds.toFixed(1) + "s";
  const s = Math.round(seconds);
  return (s >= 3600 ? Math.floor(s / 3600) + "h" : "") + (Math.floor(s / 60) % 60) + "m" + (s % 60) + "s";
}

let readAt; // when the facts were read, by the browser's clock
let failed = false;
let title;

function noteFacts() {
  readAt = Date.now() - Number(document.getElementById("facts").dataset.age);
  failed = false;
  title = document.title;
}

function showAge() {
  const age = Math.max(0, Date.now() - readAt);
  const text = duration(Math.floor(age / 1000));
  const lost = live && (failed || age > lostAfter);
  const stale = "stale" in document.getElementById("facts").dataset;
  document.getElementById("age").textContent = stale ? `no leader; asked ${text} ago` : `facts are ${text} old`;
  document.querySelector("#lost span").textContent = text;
  document.getElementById("lost").hidden = !lost;
  document.body.classList.toggle("lost", lost);
  document.title = lost ? "No connection · tarn" : title;
}

// An answer that is not one of the pages, such as a proxy's error, is not swapped in.
document.addEventListener("htmx:after:request", (event) => {
  const { response, text } = event.detail.ctx;
  if (event.target === main && !response.headers.has("HX-Refresh") && !text.includes('id="facts"')) event.preventDefault();
});
document.addEventListener("htmx:finally:request", (event) => {
  if (event.target !== main) return;
  if (event.detail.ctx.status === "swapped") noteFacts();
  else failed = true;
  showAge();
  if (document.getElementById("plot")?.childElementCount === 0) loadPlot();
});
document.addEventListener("visibilitychange", () => {
  if (live && !document.hidden) htmx.trigger(main, "refresh");
});
noteFacts();
showAge();
setInterval(showAge, 1000);

document.addEventListener("click", async (event) => {
  if (!event.target.matches("[data-copy]")) return;
  await navigator.clipboard.writeText(event.target.previousElementSibling.textContent);
  event.target.textContent = "Copied";
});

document.addEventListener("keydown", (event) => {
  const filter = document.getElementById("filter");
  if (event.key === "/" && filter && !event.target.matches("input, select")) {
    event.preventDefault();
    filter.focus();
  }
});

let chart; // the uPlot, if one is drawn
let drawn = ""; // the labels and the RPO for which it was made

async function loadPlot() {
  const box = document.getElementById("plot");
  if (!box) return;
  const lag = await fetch(box.dataset.source, { signal: AbortSignal.timeout(lostAfter) })
    .then((response) => response.json())
    .catch(() => ({ error: "there is no answer" }));
  if (lag.error || !(lag.times?.length > 1)) {
    chart?.destroy();
    chart = undefined;
    const text = lag.error ? "The lag is unknown: " + lag.error : "The leader has not collected enough points yet.";
    box.replaceChildren(Object.assign(document.createElement("span"), { className: "dim", textContent: text }));
    return;
  }
  const data = [lag.times, ...lag.series.map((s) => s.lags), lag.times.map(() => lag.rpo)];
  const key = JSON.stringify([lag.rpo, lag.series.map((s) => s.label)]);
  if (chart?.root.isConnected && key === drawn) return chart.setData(data);
  chart?.destroy();
  box.replaceChildren();
  chart = new uPlot(plotOptions(box, lag), data, box);
  drawn = key;
}

function plotSize(box) {
  return { width: box.clientWidth - 28, height: 170 };
}

function plotOptions(box, lag) {
  // uPlot calls these functions whenever it draws, so the colours follow the theme.
  const colour = (name, i = 0) => () => {
    const all = getComputedStyle(box).getPropertyValue(name).trim().split(" ");
    return all[i % all.length];
  };
  const axis = { stroke: colour("--dim"), grid: { stroke: colour("--soft"), width: 1 }, ticks: { show: false }, font: "12px system-ui, sans-serif" };
  const clock = (time, end) => new Date(time * 1000).toISOString().slice(11, end);
  // The legend shows the point under the cursor, or else the newest.
  const shown = (format) => (u, value, series, i) => {
    const v = i == null ? u.data[series].at(-1) : value;
    return v == null ? "–" : format(v);
  };
  const line = { value: shown(duration), points: { show: false }, width: 1.5 };
  return {
    ...plotSize(box),
    cursor: { y: false, drag: { x: false } },
    tzDate: (time) => uPlot.tzDate(new Date(time * 1000), "Etc/UTC"),
    scales: { y: { range: (u, min, max) => [0, 1.15 * Math.max(max, lag.rpo)] } },
    axes: [
      { ...axis, size: 26, space: 90, values: (u, times, a, s, step) => times.map((t) => clock(t, step < 60 ? 19 : 16)) },
      { ...axis, size: 56, values: (u, lags) => lags.map(duration) },
    ],
    series: [
      { label: "At", value: shown((time) => clock(time, 19)) },
      ...lag.series.map((s, i) => ({ ...line, label: s.label, stroke: colour("--series", i), width: 2 })),
      { ...line, label: "RPO", stroke: colour("--critical"), dash: [6, 4] },
    ],
  };
}

loadPlot();
setInterval(loadPlot, 5000);
addEventListener("resize", () => chart?.root.isConnected && chart.setSize(plotSize(chart.root.parentElement)));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  drawn = "";
  loadPlot();
});
