#!/bin/sh
# check-volumes.sh ZOO_CFG: fails if the server would start empty beside data. See src/image.
exec ferrokeeper image check-volumes "$@"
