// Reads the Prometheus text format, and computes rates and quantiles from two readings.

/** The series of one node. Without text, all values are missing. */
export class Metrics {
  constructor(text = '') {
    const lines = [...text.matchAll(/^(\w+(?:\{.*\})?) (\S+)$/gm)];
    this.series = new Map(lines.map(([, series, value]) => [series, Number(value)]));
  }

  /** The value of a series, or NaN. The prefix `raftkv_` can be left out. */
  get(series) {
    return this.series.get(`raftkv_${series}`) ?? this.series.get(series) ?? NaN;
  }

  /** The increase of the counters since an earlier reading; null if one is missing or the node restarted. */
  since(earlier) {
    const start = 'process_start_time_seconds';
    if (!(Math.abs(this.get(start) - earlier?.get(start)) < 1)) return null;
    return [...this.series].map(([series, value]) => [series, Math.max(0, value - (earlier.series.get(series) ?? 0))]);
  }
}

/** The quantile of the buckets of histograms, interpolated as Prometheus does. NaN if they are empty. */
export function quantile(share, buckets) {
  const counts = new Map();
  for (const [series, value] of buckets) {
    const bound = Number(series.match(/\ble="(.*?)"/)[1].replace('+Inf', 'Infinity'));
    counts.set(bound, (counts.get(bound) ?? 0) + value);
  }
  const rank = share * counts.get(Infinity);
  let [lower, below] = [0, 0];
  for (const [bound, count] of [...counts].sort(([a], [b]) => a - b)) {
    if (rank > 0 && count >= rank) {
      return bound === Infinity ? lower : lower + ((bound - lower) * (rank - below)) / (count - below);
    }
    [lower, below] = [bound, count];
  }
  return NaN;
}

/** Rate and latencies of client requests, from increases over `seconds`. Status requests do not count. */
export function traffic(increases, seconds) {
  if (!increases?.length) return {};
  const matching = (...patterns) => increases.filter(([series]) => patterns.every(pattern => pattern.test(series)));
  const requests = matching(/^raftkv_requests_total/, /from="client"/, /kind="(?!status)/);
  const durations = kind => matching(/^raftkv_request_duration_seconds_bucket/, /from="client"/, kind);
  const [writes, reads] = [durations(/kind="write"/), durations(/kind="(get|range)"/)];
  const rate = counters => counters.reduce((sum, [, value]) => sum + value, 0) / seconds;
  return {
    requests: rate(requests),
    failures: rate(requests.filter(([series]) => !series.includes('code="ok"'))),
    write50: quantile(0.5, writes),
    write99: quantile(0.99, writes),
    read50: quantile(0.5, reads),
    read99: quantile(0.99, reads),
    sync50: quantile(0.5, matching(/^raftkv_log_write_duration_seconds_bucket/)),
  };
}
