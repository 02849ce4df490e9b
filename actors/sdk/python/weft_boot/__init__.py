"""The module that componentize-py builds into an interpreter. Apps do not import it.

Importing this module is the first step of a build: it loads the actor's packages. `load` in `loading.py` is the second
step, and loads the actor's own files. Every call then starts from the state that the two steps left, or from the
state after the start-up if those files need a host.
"""

from . import exports, loading

loading.prepare()
exports.register(loading.load)
