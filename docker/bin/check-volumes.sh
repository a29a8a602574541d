#!/bin/sh
# check-volumes.sh ZOO_CFG: fails if the server would start empty beside data, and prints flags for it. See src/image.
exec ferrokeeper image check-volumes "$@"
