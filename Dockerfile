# A whole server if UNIBUS_DOMAIN or UNIBUS_PUBLIC_URL is set (docs/how-to/server.md),
# or one node (deploy/README.md).
FROM caddy:2.11.9-alpine AS caddy

FROM python:3.15-slim-trixie AS base

RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends age ca-certificates \
    && rm -rf /var/lib/apt/lists/*

# The image takes only this stage's results, so a change in src does not install the dependencies again.
FROM base AS inputs
WORKDIR /inputs
# Caddy's file has a capability, with which it cannot start under `cap_drop: ALL`. `install` does not copy capabilities.
COPY --from=caddy /usr/bin/caddy caddy-with-capability
RUN install caddy-with-capability caddy
COPY pyproject.toml requirements.lock ./
COPY src src
RUN PYTHONPATH=src python3 -B -m unibus.deploy.pins >requirements.txt

FROM base
COPY --from=inputs /inputs/caddy /usr/local/bin/
WORKDIR /usr/src/unibus
COPY --from=inputs /inputs/requirements.txt ./
RUN python3 -m venv /opt/unibus \
    && /opt/unibus/bin/pip install --no-cache-dir --no-deps --only-binary :all: --require-hashes -r requirements.txt
COPY pyproject.toml requirements.lock README.md LICENSE ./
COPY deploy/sandbox.conf deploy/unibus-membershipd.service deploy/
COPY deploy/cluster/membershipd-cluster.service deploy/cluster/
COPY src src
RUN /opt/unibus/bin/pip install --no-cache-dir --no-deps .

# Any user id can use a new volume. The daemon keeps its data in the private subdirectory local_files.
RUN install -d -m 1777 /data /backups
ENV PATH=/opt/unibus/bin:/usr/local/bin:/usr/bin:/bin HOME=/data UNIBUS_CONTAINER=1
WORKDIR /data
VOLUME /data
USER 10001:10001
EXPOSE 80 443 8480 8470 4250
HEALTHCHECK --interval=30s --timeout=15s --start-period=5m CMD ["python", "-P", "-m", "unibus.serve.probe"]
CMD ["python", "-P", "-m", "unibus.serve.start"]
