from componentize_py_types import Err
from wit_world import exports
from wit_world.exports.shipping import Offer

ITEMS_PER_PARCEL = 5
PARCELS = {"DE": Offer(cents=490, days=2), "FR": Offer(cents=890, days=4), "US": Offer(cents=2490, days=9)}


class Shipping(exports.Shipping):
    def quote(self, country: str, quantity: int) -> Offer:
        if country not in PARCELS:
            raise Err(f"we do not ship to {country}")

        parcel = PARCELS[country]
        count = (quantity + ITEMS_PER_PARCEL - 1) // ITEMS_PER_PARCEL
        return Offer(cents=parcel.cents * count, days=parcel.days)
