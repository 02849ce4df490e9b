import { charge } from "app:payments/charges";

export default {
  fetch(): Response {
    const receipt = charge("guest", "hotel", { cents: 9900, method: "card" });
    return new Response(`${receipt.payer} ${receipt.state} ${receipt.cents}\n`);
  },
};
