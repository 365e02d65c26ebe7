//! The two text formats of `/metrics`, the choice between them by the `Accept` header, and the text without names.

/// Media type of Prometheus' own text format.
pub(super) const PROMETHEUS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Whether an `Accept` header prefers Prometheus' text format to OpenMetrics, which is the default.
pub(super) fn prefers_prometheus(accept: &str) -> bool {
    let (text, text_specificity) = preference(accept, "text/plain", "text/*");
    let (open, open_specificity) = preference(accept, "application/openmetrics-text", "application/*");
    text > open || (text == open && text > 0.0 && text_specificity > open_specificity)
}

/// The quality that `accept` gives a media type, and how specific the range is that gives it. As in RFC 9110, the most
/// specific range counts.
fn preference(accept: &str, media_type: &str, group: &str) -> (f32, usize) {
    let matches = accept.split(',').filter_map(|entry| {
        let mut parts = entry.split(';').map(str::trim);
        let range = parts.next()?;
        let specificity =
            ["*/*", group, media_type].iter().position(|name| name.eq_ignore_ascii_case(range))?;
        let quality = parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('=')?.parse().ok());
        Some((quality.unwrap_or(1.0f32), specificity))
    });
    matches.max_by(|a, b| a.1.cmp(&b.1).then(a.0.total_cmp(&b.0))).unwrap_or((0.0, 0))
}

/// The text without the series that name a topic, a group or a user. The encoder escapes line ends in label values.
pub(super) fn without_names(text: &str) -> String {
    let has_name = |line: &str| ["topic=\"", "group=\"", "user=\""].iter().any(|label| line.contains(label));
    text.split_inclusive('\n').filter(|line| !has_name(line)).collect()
}

/// Converts OpenMetrics text to Prometheus' text format, which `prometheus-client` does not write. The samples are the
/// same. A family is named like its samples, and there are no info metrics, units or end marker.
pub(super) fn to_prometheus(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = "";
    for line in open_metrics.lines() {
        let described = |keyword: &str| line.strip_prefix(keyword)?.split_once(' ');
        if let Some((_, description)) = described("# HELP ") {
            // The encoder writes it before the type, on which the family's name depends.
            help = description;
        } else if let Some((name, kind)) = described("# TYPE ") {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "gauge" | "histogram" | "summary" => ("", kind),
                _ => ("", "untyped"),
            };
            let help = std::mem::take(&mut help);
            text.extend(["# HELP ", name, suffix, " ", help, "\n# TYPE ", name, suffix, " ", kind, "\n"]);
        } else if !line.starts_with('#') {
            text.extend([line, "\n"]);
        }
    }
    text
}
