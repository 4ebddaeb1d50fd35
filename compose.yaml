# docker compose up --detach --wait && docker compose exec unibus unibus init YOUR-HANDLE
# See docs/how-to/containers.md for TLS and secrets.
services:
  unibus:
    build: .
    restart: unless-stopped
    ports:
      - "8470:8470"
      - "4250:4250" # optional: without it, clients use WebSocket on the HTTP port
    volumes:
      - data:/data
    read_only: true
    tmpfs:
      - /tmp
    cap_drop:
      - ALL
    security_opt:
      - no-new-privileges:true
    stop_grace_period: 2m

volumes:
  data:
