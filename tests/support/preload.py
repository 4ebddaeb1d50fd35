"""What the fork server does once, so that the programs forked from it need not."""

import gc
import pkgutil
from importlib import import_module

from pydantic import BaseModel

import unibus.apps._sources.management
import unibus.apps.gateway.server
import unibus.apps.pager.system.problems
import unibus.cli
import unibus.client.client
import unibus.server.daemon.main
from tests.support.builders import identity
from unibus._util.version import build_id
from unibus.crypto.identity import read_card

for module in pkgutil.walk_packages(unibus.cli.__path__, "unibus.cli."):
    import_module(module.name)

models: list[type[BaseModel]] = [BaseModel]
for model in models:  # some build their validators on first use
    models += model.__subclasses__()
    if model.__module__.startswith("unibus."):
        model.model_rebuild()

build_id()  # hashes every source file, and is cached
read_card(identity("ada").card())  # OpenSSL loads its algorithms on first use

gc.collect()
gc.freeze()  # a full collection in a child would copy every page, and stall it
