# One node, without the gateway and the web interface. See docs/how-to/separate-components.md.
services:
  unibus:
    build: .
    command: [unibus-membershipd]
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
    logging: # by default, Docker keeps a container's whole log
      driver: json-file
      options:
        max-size: 10m
        max-file: "3"

volumes:
  data:
