// @ts-check
// Stands in for Grafana's server: it asks Prometheus, and turns the answers into data frames.
const { from, lastValueFrom } = require('rxjs');
const { data, runtime, prometheus } = require('./libraries.cjs');

/** @typedef {{refId: string, expr: string, instant?: boolean, legendFormat?: string}} Target */

/** The seconds between two points of a graph. */
const step = 2;

class Server {
  /**
   * @param {string} address Prometheus' URL
   * @param {Function} replace puts in the values of the dashboard's variables
   */
  constructor(address, replace) {
    this.address = address;
    const settings = { uid: 'prometheus', name: 'Prometheus', type: 'prometheus', access: 'proxy', url: '', jsonData: {}, meta: { id: 'prometheus' } };
    const templates = { replace, getVariables: () => [], containsTemplate: () => false, getAdhocFilters: () => [] };
    runtime.setTemplateSrv(templates);
    runtime.setBackendSrv({ fetch: (request) => from(this.forward(request)) });
    this.source = new prometheus.PrometheusDatasource(settings, templates);
    runtime.setDataSourceSrv({ get: async () => this.source, getList: () => [settings], getInstanceSettings: () => settings });
    runtime.setRunRequest((_, request, run) => from(lastValueFrom(run(request)).then((answer) => (
      { state: 'Done', timeRange: request.range, series: answer.data.map((row) => data.toDataFrame([row])) }))));
  }

  /** @param {string} path @param {Record<string, any>} parameters */
  async ask(path, parameters) {
    const answer = await (await fetch(`${this.address}${path}?${new URLSearchParams(parameters)}`)).json();
    if (answer.error) {
      throw new Error(`${answer.error}: ${parameters.query}`);
    }
    return answer;
  }

  /** Answers the requests of the pickers. @param {{url: string, params?: object, data?: object}} request */
  async forward(request) {
    const url = new URL(request.url.replace(/.*\/resources/, ''), this.address);
    return { data: await this.ask(url.pathname, { ...Object.fromEntries(url.searchParams), ...request.params, ...request.data }) };
  }

  /** @param {Target} target @param {import('@grafana/data').TimeRange} range */
  async frames(target, range) {
    const [start, end] = [range.from.unix(), range.to.unix()];
    const query = target.expr.replaceAll('$__range', `${end - start}s`).replaceAll('$__interval', `${step}s`);
    const answer = await (target.instant ? this.ask('/api/v1/query', { query, time: end }) : this.ask('/api/v1/query_range', { query, start, end, step }));
    const frames = answer.data.result.map((series) => frameOf(target, series.metric, series.values ?? [series.value]));
    return frames.length > 0 ? frames : [data.createDataFrame({ refId: target.refId, fields: [] })];
  }
}

/** @param {Target} target @param {Record<string, string>} labels @param {[number, string][]} points */
function frameOf(target, labels, points) {
  const legend = target.legendFormat?.replace(/{{(\w+)}}/g, (_, label) => labels[label] ?? '');
  return data.createDataFrame({
    refId: target.refId,
    meta: { type: target.instant ? 'numeric-multi' : 'timeseries-multi' },
    fields: [
      { name: 'Time', type: 'time', values: points.map(([time]) => time * 1000) },
      { name: labels.__name__ ?? 'Value', type: 'number', labels, values: points.map(([, value]) => Number(value)), config: { displayNameFromDS: legend || target.expr } },
    ],
  });
}

module.exports = { Server };
