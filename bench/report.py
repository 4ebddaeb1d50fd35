"""Save results as JSON, and render them as a Markdown table and a chart."""

from dataclasses import dataclass
from pathlib import Path

import click
from pydantic import TypeAdapter, ValidationError

from bench.harness import Result

START, END = "<!-- results:start -->", "<!-- results:end -->"
CHART = "plots/benchmarks.svg"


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


def format_table(reports: Reports) -> str:
    """Tabulate the medians that have a target, or all comparisons of a row without targets."""
    lines = ["| Row | Workload | unibus | Reference | Ratio | Target |", "| --- " * 6 + "|"]
    for number, report in reports.items():
        has_targets = any(result.target for result in report.results)
        for own in (result for result in report.results if result.ratio is None):
            prefix = f"| {number} | {own.metric.name} | {_format_number(own.value.median)} {own.metric.unit} |"
            references = [result for result in report.results if result.metric == own.metric and result.ratio]
            if own.target or not references:
                lines.append(f"{prefix} | | {own.target} |")
            lines += [
                f"{prefix} {result.variant}: {_format_number(result.value.median)} "
                f"| {_format_number(result.ratio.median)} × | {result.target} |"
                for result in references
                if result.ratio and (result.target or not has_targets)
            ]
    return "\n".join(lines)


def _format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def draw_chart(reports: Reports, path: Path) -> None:
    """Plot each ratio that has a target. Time ratios are inverted, so right is always faster."""
    from matplotlib.figure import Figure  # not needed for measuring

    speeds = {
        f"{result.metric.name} vs. {result.variant}": result.ratio.median ** (-1 if "<" in result.target else 1)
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


@click.command()
@click.argument("results", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.argument("page", type=click.Path(path_type=Path, exists=True, dir_okay=False))
def main(results: Path, page: Path) -> None:
    """Update the chart and table in the Markdown file PAGE from the JSON file RESULTS."""
    reports = load_reports(results)
    before, _, rest = page.read_text().partition(START)
    _, marker, after = rest.partition(END)
    if not marker:
        raise click.ClickException(f"{page} must contain {START} and {END}")
    draw_chart(reports, page.parent / CHART)
    environments = {
        ", ".join(f"{key}: {report.environment.get(key)}" for key in ("cores", "python", "nats-server", "workload"))
        for report in reports.values()
    }
    parts = [START, f"![Relative speed]({CHART})", format_table(reports), *sorted(environments), END]
    page.write_text(before + "\n\n".join(parts) + after)


if __name__ == "__main__":
    main()
