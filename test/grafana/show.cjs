// @ts-check
// Computes what dashboards show of the last ten minutes. Usage: node show.cjs PROMETHEUS
// Each line of the input is {"File": DASHBOARD, "Chosen": {VARIABLE: VALUE}}. Each line of the output has the options of
// the pickers, the marks, and the lines of each panel, by their titles; or the key Error.
const fs = require('fs');
const readline = require('readline');
const { data, fieldOptions, ui, scenes, prometheus } = require('./libraries.cjs');
const { Server } = require('./server.cjs');
const { JSDOM } = require('jsdom');
const { createElement } = require('react');
const { renderToStaticMarkup } = require('react-dom/server');
const { lastValueFrom } = require('rxjs');

/** @typedef {import('@grafana/data').DataFrame} Frame */
/** @typedef {import('@grafana/schema').Panel} Panel */

const theme = data.createTheme();
/** @type {import('@grafana/scenes').EmbeddedScene} */
let scene;
const replaceVariables = (/** @type {string} */ text, /** @type {any} */ scoped, /** @type {any} */ format) => scenes.sceneGraph.interpolate(scene, text, scoped, format);
const server = new Server(process.argv[2], replaceVariables);

/** Returns a text with the name of its colour, if it has one. @param {string} text @param {string | undefined} colour */
function coloured(text, colour) {
  const name = ['red', 'green', 'orange'].find((n) => theme.visualization.getColorByName(n).toLowerCase() === colour?.toLowerCase());
  return name ? `${text} <${name}>` : text;
}

/** @param {Panel} panel @param {Frame[]} frames */
function figureLines(panel, frames) {
  const values = data.getFieldDisplayValues({ data: frames, fieldConfig: panel.fieldConfig, reduceOptions: panel.options.reduceOptions, replaceVariables, theme });
  return values.map(({ display }) => {
    const html = renderToStaticMarkup(createElement(ui.BigValue, { ...panel.options, value: display, count: values.length, width: 200, height: 100, theme }));
    return coloured(JSDOM.fragment(html).textContent, display.color);
  });
}

/** @param {Frame} frame */
function tableLines(frame) {
  const cell = (/** @type {import('@grafana/data').DisplayValue} */ value) => coloured(data.formattedValueToString(value), value.color);
  const columns = frame.fields.filter((field) => !field.config.custom?.hidden);
  return Array.from({ length: frame.length }, (_, row) => columns.map((field) => cell(field.display(field.values[row]))).join(' | '));
}

/** Returns the legend of a line, and its last value. @param {Frame} frame */
function graphLine(frame) {
  const field = frame.fields[1];
  return `${data.getFieldDisplayName(field, frame).trim()} = ${data.formattedValueToString(field.display(field.values.at(-1)))}`;
}

/** @param {Panel} panel @param {import('@grafana/data').TimeRange} range */
async function panelLines(panel, range) {
  const targets = panel.targets.map((target) => server.source.applyTemplateVariables(target, {}));
  let frames = (await Promise.all(targets.map((target) => server.frames(target, range)))).flat();
  frames = prometheus.transformV2({ data: frames }, { targets, app: 'dashboard' }, {}).data;
  frames = await lastValueFrom(data.transformDataFrame(panel.transformations ?? [], frames, { interpolate: replaceVariables }));
  frames = data.applyFieldOverrides({ data: frames, fieldConfig: panel.fieldConfig, fieldConfigRegistry: fieldOptions, replaceVariables, theme });
  if (panel.type === 'stat') {
    return figureLines(panel, frames);
  }
  return frames.filter((frame) => frame.length > 0).flatMap(panel.type === 'table' ? tableLines : graphLine);
}

/** @param {import('@grafana/schema').AnnotationQuery} saved @param {import('@grafana/data').TimeRange} range */
async function marks(saved, range) {
  const annotation = server.source.annotations.prepareAnnotation(saved);
  const frames = await server.frames(server.source.applyTemplateVariables(annotation.target, {}), range);
  return (await lastValueFrom(server.source.annotations.processEvents(annotation, frames))).map((event) => event.title);
}

/** @param {import('@grafana/schema').VariableModel} saved @param {string} value */
function variableOf(saved, value) {
  if (saved.type === 'datasource') {
    return new scenes.DataSourceVariable({ name: saved.name, value, text: '', pluginId: saved.query, regex: saved.regex });
  }
  return new scenes.QueryVariable({ ...saved, value, text: '', isMulti: saved.multi, defaultToAll: saved.includeAll });
}

/** @param {{File: string, Chosen: Record<string, string> | null}} request */
async function show(request) {
  const board = JSON.parse(fs.readFileSync(request.File, 'utf8'));
  const variables = board.templating.list.map((saved) => variableOf(saved, request.Chosen?.[saved.name] ?? ''));
  const $timeRange = new scenes.SceneTimeRange({ from: 'now-10m', to: 'now' });
  scene = new scenes.EmbeddedScene({ $timeRange, $variables: new scenes.SceneVariableSet({ variables }), body: new scenes.SceneCanvasText({ text: '' }) });
  /** @type {Record<string, string[]>} */
  const shown = {};
  for (const variable of variables) {
    await lastValueFrom(variable.validateAndUpdate());
    shown[`$${variable.state.name}`] = variable.state.options.map((option) => option.label);
  }
  for (const annotation of board.annotations.list) {
    shown[annotation.name] = await marks(annotation, $timeRange.state.value);
  }
  for (const panel of board.panels.filter((/** @type {Panel} */ p) => p.targets)) {
    shown[panel.title] = await panelLines(panel, $timeRange.state.value);
  }
  return shown;
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const shown = await show(JSON.parse(line)).catch((error) => ({ Error: [String(error.stack ?? JSON.stringify(error))] }));
    process.stdout.write(`${JSON.stringify(shown)}\n`);
  }
  process.exit(0); // the simulated browser has timers
}

main();
