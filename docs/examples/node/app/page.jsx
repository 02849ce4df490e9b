import { call } from '../weft.js';

// For each request, not once during the build.
export const dynamic = 'force-dynamic';

export default async function Page() {
  const lines = [{ product: 'rug', 'unit-price-cents': 1200, quantity: 2 }];
  const offer = await call('default/shop/pricing', 'shop:api/pricing@0.1.0', 'quote', lines);
  return <p>{`Two rugs cost ${offer['total-cents']} cents.`}</p>;
}
