"""Save results as JSON, and render them as Markdown tables and a chart."""

import math
import operator
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import click
from pydantic import TypeAdapter, ValidationError

from bench.harness import Metric, Result

START, END = "<!-- results:start -->", "<!-- results:end -->"
CHART = "plots/benchmarks.svg"
GROWTH_CHART = "plots/growth.svg"
GROWTH_ROW = 34
RATIO_TOLERANCE = 0.03
"""The tables also show the ratio of the two medians if it differs from the median ratio by more than this fraction."""
_COMPARISONS: dict[str, Callable[[float, float], bool]] = {
    "<": operator.lt,
    "<=": operator.le,
    "=": operator.eq,
    ">=": operator.ge,
}


@dataclass(frozen=True, slots=True)
class RowReport:
    """The results of one row and the environment they were measured in."""

    environment: dict[str, object]
    results: list[Result]


Reports = dict[int, RowReport]
_JSON = TypeAdapter(Reports)


def load_reports(path: Path) -> Reports:
    """Read a results file."""
    try:
        return _JSON.validate_json(path.read_bytes())
    except ValidationError as error:
        raise click.ClickException(f"{path} is not a benchmark results file") from error


def save_row(path: Path, number: int, report: RowReport) -> None:
    """Add or replace one row in a results file."""
    reports = (load_reports(path) if path.exists() else {}) | {number: report}
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(_JSON.dump_json(dict(sorted(reports.items())), indent=1) + b"\n")


@dataclass(frozen=True, slots=True)
class _Line:
    cells: str  # workload, unibus, reference and ratio
    target: str
    met: bool | None  # None without a numeric target


def format_table(reports: Reports) -> str:
    """Tabulate the medians that have a target, or all comparisons of a row without targets."""
    rows = [
        f"| {number} | {line.cells} | {line.target}{' **missed**' if line.met is False else ''} |"
        for number, report in reports.items()
        for line in _lines(report)
    ]
    return "\n".join(["| Row | Workload | unibus | Reference | Ratio | Target |", "| --- " * 6 + "|", *rows])


def _lines(report: RowReport) -> list[_Line]:
    lines = []
    has_targets = any(result.target for result in report.results)
    for own in (result for result in report.results if result.ratio is None):
        prefix = f"{own.metric.name} | {_format_number(own.value.median)} {own.metric.unit}"
        references = [result for result in report.results if result.metric == own.metric and result.ratio]
        if own.target or not references:
            lines.append(_Line(f"{prefix} | |", own.target, _meets(own.value.median, own.target)))
        for result in references:
            if result.ratio and (result.target or not has_targets):
                reference = f"{result.variant}: {_format_number(result.value.median)}"
                ratio = _format_ratio(result.ratio.median, own.value.median / result.value.median)
                cells = f"{prefix} | {reference} | {ratio}"
                lines.append(_Line(cells, result.target, _meets(result.ratio.median, result.target)))
    return lines


def _format_ratio(median_ratio: float, ratio_of_medians: float) -> str:
    text = f"{_format_number(median_ratio)} ×"
    if math.isclose(median_ratio, ratio_of_medians, rel_tol=RATIO_TOLERANCE):
        return text
    return f"{text} (medians: {_format_number(ratio_of_medians)} ×)"


def _meets(value: float, target: str) -> bool | None:
    symbol, _, bound = target.partition(" ")
    return _COMPARISONS[symbol](value, float(bound)) if symbol in _COMPARISONS else None


def _format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def relative_speed(metric: Metric, ratio: float) -> float:
    """Return a ratio such that more is better. That is true only of rates, so those of times and costs are inverted."""
    return ratio if metric.unit.endswith("/s") else 1 / ratio


def draw_chart(reports: Reports, path: Path) -> None:
    """Plot each ratio that has a target or is reported, so that right is always faster."""
    from matplotlib.figure import Figure  # not needed for measuring

    speeds = {
        f"{result.metric.name} vs. {result.variant}": relative_speed(result.metric, result.ratio.median)
        for report in reports.values()
        for result in report.results
        if result.ratio and result.target
    }
    figure = Figure(figsize=(9, 1.2 + 0.35 * len(speeds)), layout="constrained")
    axes = figure.add_subplot()
    colors = ["tab:blue" if speed >= 1 else "tab:orange" for speed in speeds.values()]
    bars = axes.barh(list(speeds), [speed - 1 for speed in speeds.values()], left=1, color=colors)
    axes.bar_label(bars, [f"{_format_number(speed)} ×" for speed in speeds.values()], padding=3)
    axes.set(xscale="log", xlabel="Speed of unibus relative to the reference (higher is faster)")
    axes.set_xlim(min([1, *speeds.values()]) / 3, max([1, *speeds.values()]) * 3)
    axes.xaxis.set_major_formatter("{x:g} ×")
    axes.axvline(1, color="black", linewidth=0.8)
    axes.invert_yaxis()
    path.parent.mkdir(exist_ok=True)
    figure.savefig(path, metadata={"Date": None})


def draw_growth(report: RowReport, path: Path) -> None:
    """Plot each cost of `GROWTH_ROW` over the number of machines, with a line for each rate of reports."""
    from matplotlib.figure import Figure

    panels: dict[str, dict[str, list[tuple[int, float]]]] = {}
    compared = {result.metric for result in report.results if result.variant.endswith(" machines")}
    for result in report.results:
        if result.metric in compared:
            fleet, rate, cost = re.split(", |: ", result.metric.name)
            machines = int((result.variant if result.ratio else fleet).split()[0].replace(",", ""))
            lines = panels.setdefault(f"{cost}, {result.metric.unit}", {})
            lines.setdefault(f"a report {rate}", []).append((machines, result.value.median))
    figure = Figure(figsize=(9, 5.5), layout="constrained")
    for axes, (title, lines) in zip(figure.subplots(2, 3).flat, panels.items(), strict=True):
        for label, points in lines.items():
            axes.plot(*zip(*sorted(points), strict=True), marker="o", label=label)
        axes.set(title=title, xlabel="machines", xlim=(0, None))
        axes.set_ylim(0, 1.1 * max(value for points in lines.values() for _, value in points))
    figure.legend(*figure.axes[0].get_legend_handles_labels(), loc="outside lower center", ncols=2)
    figure.savefig(path, metadata={"Date": None})


def _describe_environments(reports: Reports) -> list[str]:
    """Return a line for each version and machine, with the rows that were measured there."""
    rows: dict[str, list[str]] = {}
    keys = "unibus", "cores", "python", "nats-server", "workload"
    for number, report in reports.items():
        environment = ", ".join(f"{key}: {report.environment.get(key)}" for key in keys)
        rows.setdefault(environment, []).append(str(number))
    return [f"Rows {', '.join(numbers)}. {environment}" for environment, numbers in rows.items()]


@click.command()
@click.argument("results", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.argument("page", type=click.Path(path_type=Path, exists=True, dir_okay=False))
def main(results: Path, page: Path) -> None:
    """Update the chart and tables in the Markdown file PAGE from the JSON file RESULTS."""
    reports = load_reports(results)
    before, _, rest = page.read_text().partition(START)
    _, marker, after = rest.partition(END)
    if not marker:
        raise click.ClickException(f"{page} must contain {START} and {END}")
    draw_chart(reports, page.parent / CHART)
    charts = [f"![Relative speed]({CHART})"]
    if GROWTH_ROW in reports:
        draw_growth(reports[GROWTH_ROW], page.parent / GROWTH_CHART)
        charts.append(f"![Six costs of a bus, by its number of machines]({GROWTH_CHART})")
    parts = [START, format_table(reports), *_describe_environments(reports), *charts, END]
    page.write_text(before + "\n\n".join(parts) + after)


if __name__ == "__main__":
    main()
