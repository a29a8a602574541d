# shellcheck shell=bash
# With reconfiguration, the members rewrite their server.N lines and their zoo.cfg themselves.
reconfig_enabled=true
# shellcheck source=compat-tests/operations/handbook/scenarios/ports_in_server_lines.sh
source "$HERE/scenarios/ports_in_server_lines.sh"
