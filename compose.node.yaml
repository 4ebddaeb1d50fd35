# One node, without the gateway and the web interface. See deploy/README.md.

# By default, Compose names the volumes after this folder, and would start with empty ones once the folder is moved.
name: >-
  ${COMPOSE_PROJECT_NAME:?if unibus has run on this machine before, put COMPOSE_PROJECT_NAME=NAME in .env, with the name
  before _data in `docker volume ls`. Otherwise run: echo COMPOSE_PROJECT_NAME=unibus >>.env}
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
