"""Web Push encryption."""

from cryptography.hazmat.primitives.asymmetric import ec

from unibus.apps._lenient_base64 import decode_base64
from unibus.apps.pager.phones.webpush import SubscriptionKeys, encrypt


def test_example_of_rfc_8291() -> None:
    receiver = SubscriptionKeys(
        p256dh="BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4",
        auth="BTBZMqHH6r4Tts7J_aSIgg",
    )
    scalar = int.from_bytes(decode_base64("yfWPiYE-n46HLnH0KqZOF1fJJU3MYrct3AELtAQ-oRw"))
    key, salt = ec.derive_private_key(scalar, ec.SECP256R1()), decode_base64("DGv6ra1nlYgDCS1FRnbzlw")
    assert encrypt(b"When I grow up, I want to be a watermelon", receiver, key, salt) == decode_base64(
        "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6Tlz"
        "AC8wEqKK6PBru3jl7A_yl95bQpu6cVPTpK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN"
    )
