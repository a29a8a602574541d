#!/bin/sh
# Runs and manages the members of the Helm chart. See src/image.
exec ferrokeeper image ensemble "$@"
