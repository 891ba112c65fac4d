services:
  web:
    image: shop/web:1.5.0
    environment:
      CHECKOUT: express
    deploy:
      replicas: 3
