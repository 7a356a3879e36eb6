// @ts-check
// Loads Grafana's libraries, which expect a browser and some registrations that Grafana's application makes.
const Module = require('module');
const { JSDOM } = require('jsdom');

function pretendBrowser() {
  const { window } = new JSDOM('<body></body>', { url: 'http://localhost/', pretendToBeVisual: true });
  class Observer {
    observe() {}
    unobserve() {}
    disconnect() {}
  }
  window.matchMedia = () => ({ matches: false, addEventListener() {}, addListener() {} });
  window.HTMLCanvasElement.prototype.getContext = () => ({ measureText: (/** @type {string} */ text) => ({ width: text.length * 8 }) });
  Object.assign(globalThis, { window, self: window, ResizeObserver: Observer, IntersectionObserver: Observer });
  for (const name of Object.getOwnPropertyNames(window)) {
    if (!(name in globalThis) || name.endsWith('Event')) {
      Object.defineProperty(globalThis, name, { get: () => window[name], configurable: true });
    }
  }
}

// Style sheets, the editor of queries, its assistant and the defaults of panel builders cannot be loaded in Node.js, and are not needed.
function skipUnloadable() {
  require.extensions['.css'] = () => {};
  const load = Module._load;
  Module._load = (/** @type {string} */ name, ...rest) => (/\/dist\/esm\/raw\/|^monaco-|^@grafana\/assistant$/.test(name) ? { promLanguageDefinition: {} } : load(name, ...rest));
}

console.log = console.info = console.warn = () => {}; // advertisements, and warnings about missing loggers
pretendBrowser();
skipUnloadable();
const data = require('@grafana/data');

const transformers = new Map(Object.values(data.standardTransformers).map((t) => [t.id, { id: t.id, name: t.id, transformation: async () => t }]));
data.standardTransformersRegistry.setInit(() => [...transformers.values()]);
data.locationUtil.initialize({ config: { appSubUrl: '' }, getVariablesUrlParams: () => ({}), getTimeRangeForUrl: () => ({}) });

/** @type {Record<string, Function>} */
const processors = {
  displayName: data.displayNameOverrideProcessor,
  unit: data.stringOverrideProcessor,
  noValue: data.stringOverrideProcessor,
  links: data.dataLinksOverrideProcessor,
  mappings: data.valueMappingsOverrideProcessor,
  thresholds: data.thresholdsOverrideProcessor,
  'custom.hidden': data.booleanOverrideProcessor,
};

/** The options of fields that the dashboards use. */
const fieldOptions = new data.FieldConfigOptionsRegistry(() =>
  Object.entries(processors).map(([id, process]) => ({
    id, name: id, process, path: id.replace('custom.', ''), isCustom: id.startsWith('custom.'), shouldApply: () => true,
  })),
);

module.exports = {
  data,
  fieldOptions,
  runtime: require('@grafana/runtime'),
  ui: require('@grafana/ui'),
  scenes: require('@grafana/scenes'),
  prometheus: require('@grafana/prometheus'),
};
