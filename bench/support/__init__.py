"""Servers, load generators and data sets used by the benchmarks."""
