# One node, without the gateway and the web interface. See docs/how-to/separate-components.md.
services:
  unibus:
    build: .
    command: [unibus-membershipd]
    restart: unless-stopped
    ports:
      # Clients use WebSocket on this port. Do not publish 4250: in Docker, a revoked client could keep its socket there.
      - "8470:8470"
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
    logging: # by default, Docker keeps a container's whole log
      driver: json-file
      options:
        max-size: 10m
        max-file: "3"

volumes:
  data:
