"""Pairs, lists and unpairs browsers. Only a local page may do that."""

import segno

from unibus.apps.ui.phones.pairing import Pairings
from unibus.apps.ui.routes.table import PUBLIC_ORIGIN, Call, Params, RouteTable
from unibus.errors import NotFoundError

routes = RouteTable()


def _pairings(call: Call) -> Pairings:
    if (profile := call.session.account.profile) is None:
        raise NotFoundError("join a bus first")
    return Pairings(profile)


@routes.get("/api/phones")
async def _list_phones(call: Call) -> dict[str, object]:
    browsers = [browser.describe() for browser in _pairings(call).browsers().values()]
    origin = call.request.app.get(PUBLIC_ORIGIN)
    return {"origin": origin, "browsers": browsers}


class _Phone(Params, str_strip_whitespace=True):
    name: str


@routes.post("/api/phones/pair")
async def _pair(call: Call, params: _Phone) -> dict[str, str]:
    code, link = _pairings(call).add(params.name)
    return {"code": code, "qr_code": segno.make_qr(link).svg_data_uri(light="white", omitsize=True)}


@routes.post("/api/phones/unpair")
async def _unpair(call: Call, params: _Phone) -> dict[str, str]:
    _pairings(call).remove(params.name)
    return {"silenced": call.session.describe_silenced()}
